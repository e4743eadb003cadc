//! Samples of a member's metrics from the last ten minutes. They are kept in memory, so that the status page can plot
//! them as soon as it is opened.

use std::collections::VecDeque;
use std::fmt::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use prometheus::proto::MetricFamily;

use super::events::Events;
use super::measures::{Measure, Reading, total};
use super::section::{COMMON, Section};
use super::{Member, Now, Tone, uptime};

/// How far back the plots go.
pub(super) const SPAN: Duration = Duration::from_secs(600);
/// Interval at which the status is polled for events. A shorter outage of a member may go unnoticed.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Number of status polls between two samples of the plotted values.
const LOOKS_PER_SAMPLE: u32 = 5;
/// Number of samples kept: enough to cover [`SPAN`], plus one earlier sample.
const SAMPLES_MAX: usize = 121;
/// Two samples further apart than this have a gap between them: the member was paused, or its machine was
/// suspended.
const GAP: Duration = Duration::from_secs(12);

/// Samples and events, shared by the sampling task and the page.
pub(super) struct History(Mutex<Recorded>);

pub(super) struct Recorded {
    service: &'static Section,
    /// The metrics at the last sample: first the plotted ones, then the counters whose increase is an event.
    last: Option<(Duration, Vec<Option<Reading>>)>,
    samples: VecDeque<Sample>,
    pub(super) events: Events,
}

/// The values of all plots at one moment, in the order of the plots. A value is `None` if there was nothing to measure.
struct Sample {
    at: Duration,
    values: Vec<Option<f64>>,
}

impl History {
    pub(super) fn new(service: &'static Section) -> Self {
        Self(Mutex::new(Recorded {
            service,
            last: None,
            samples: VecDeque::with_capacity(SAMPLES_MAX),
            events: Events::default(),
        }))
    }

    pub(super) fn kept(&self) -> MutexGuard<'_, Recorded> {
        self.0.lock()
    }
}

/// Samples the member's status and metrics. Never returns.
pub(super) async fn follow(member: Arc<dyn Member>, history: Arc<History>) {
    loop {
        for look in 0..LOOKS_PER_SAMPLE {
            base::next_tick(LOOK_EVERY).await;
            let status = member.node_status();
            let families = (look == 0).then(|| member.metrics());
            let (now, mut kept) = (uptime(), history.kept());
            kept.events.look(now, &status);
            if let Some(families) = families {
                kept.sample(now, &families);
            }
        }
    }
}

impl Recorded {
    fn measures(&self) -> impl Iterator<Item = &'static Measure> + use<> {
        self.service.measures.iter().chain(COMMON)
    }

    /// Records one sample of the plotted metrics, and turns increases of the event counters into events.
    pub(super) fn sample(&mut self, at: Duration, families: &[MetricFamily]) {
        let counted = self.service.counted;
        let counters = counted.iter().map(|one| total(families, one.metric, one.label));
        let measures = self.measures().map(|measure| measure.source.read(families));
        let readings: Vec<Option<Reading>> = measures.chain(counters).collect();
        let (last_at, last) = self.last.take().unwrap_or_default();
        let time = at.saturating_sub(last_at);
        let before = |index: usize| last.get(index).copied().flatten();
        let values = self
            .measures()
            .zip(&readings)
            .enumerate()
            .map(|(index, (measure, now))| {
                // Skip rates across a gap: they would be averaged over time in which the process did not run.
                let before = before(index).filter(|_| time <= GAP);
                measure.source.value(before, (*now)?, time)
            });
        let values: Vec<_> = values.collect();
        for (index, counted) in counted.iter().enumerate() {
            let index = values.len() + index;
            if let (Some(before), Some(now)) = (before(index), readings[index]) {
                let growth = now.growth(before);
                if growth > 0.0 {
                    self.events
                        .repeat(at, Tone::Bad, counted.says, counted.says.to_owned(), growth);
                }
            }
        }
        if self.samples.len() == SAMPLES_MAX {
            self.samples.pop_front();
        }
        self.samples.push_back(Sample { at, values });
        self.last = Some((at, readings));
    }

    /// Writes a plot for each measure. `leader` is a link to the page of another member that leads.
    pub(super) fn write(&self, page: &mut String, leader: Option<&str>, now: Now) -> fmt::Result {
        let leader = leader.map_or_else(String::new, |link| {
            format!(" <small class=\"soft\">the leader's charts are on the page of {link}</small>")
        });
        write!(
            page,
            "<section id=\"plots\"><h2>Last ten minutes of this member{leader}</h2>\n<div class=\"plots\">\n",
        )?;
        for (index, measure) in self.measures().enumerate() {
            let points = self.samples.iter().map(|sample| {
                let age = now.uptime.saturating_sub(sample.at);
                (age, sample.values.get(index).copied().flatten())
            });
            let points: Vec<_> = points.filter(|(age, _)| *age <= SPAN).collect();
            plot(page, measure, &points)?;
        }
        page.write_str("</div></section>\n")
    }
}

/// Writes one plot. `points` are values with their ages, the oldest first.
///
/// The plot is 600 units wide, one for each second, and 100 high. It is stretched to the width of the page, so
/// all text is beside it.
fn plot(page: &mut String, measure: &Measure, points: &[(Duration, Option<f64>)]) -> fmt::Result {
    let (title, unit) = (measure.title, measure.unit);
    let known = || points.iter().filter_map(|(_, value)| *value);
    let highest = known().fold(0.0, f64::max);
    let top = unit.top(highest);
    let newest = points.last().and_then(|(_, value)| *value);
    let newest = newest.map_or_else(|| "–".to_owned(), |value| unit.say(value));
    let said = match known().next() {
        None => "no values yet".to_owned(),
        Some(_) => format!("{newest} now, at most {}", unit.say(highest)),
    };
    let (mut line, mut area) = (String::new(), String::new());
    let mut last: Option<Duration> = None;
    for (age, value) in points {
        let x = SPAN.saturating_sub(*age).as_secs_f64();
        let Some(value) = value else {
            close(&mut area, &mut last);
            continue;
        };
        let y = 100.0 - 100.0 * value / top;
        if last.is_some_and(|last| last.saturating_sub(*age) > GAP) {
            close(&mut area, &mut last);
        }
        match last {
            Some(_) => {
                write!(line, "L{x:.0} {y:.1}")?;
                write!(area, "L{x:.0} {y:.1}")?;
            }
            // Start with a zero-length line, which renders as a dot, so that an isolated value is visible.
            None => {
                write!(line, "M{x:.0} {y:.1}h0")?;
                write!(area, "M{x:.0} 100V{y:.1}")?;
            }
        }
        last = Some(*age);
    }
    close(&mut area, &mut last);
    writeln!(
        page,
        "<figure class=\"card\"><figcaption>{title} <b>{newest}</b></figcaption>\
         <div class=\"plot\"><span>{top}</span><span>0</span>\
         <svg viewBox=\"0 0 600 100\" preserveAspectRatio=\"none\" role=\"img\" aria-label=\"{title}, last ten minutes: {said}\">\
         <path class=\"grid\" d=\"M0 0H600M0 50H600M0 100H600M300 0V100\"/>\
         <path class=\"area\" d=\"{area}\"/><path class=\"line\" d=\"{line}\"/></svg></div>\
         <div class=\"times\"><span>10 min ago</span><span>5 min</span><span>now</span></div></figure>",
        top = unit.say(top),
    )
}

/// Closes the current segment of the area under the line.
fn close(area: &mut String, last: &mut Option<Duration>) {
    if let Some(age) = last.take() {
        let x = SPAN.saturating_sub(age).as_secs_f64();
        area.push_str(&format!("L{x:.0} 100Z"));
    }
}

#[cfg(test)]
mod tests {
    use prometheus::{HistogramOpts, HistogramVec, IntCounterVec, IntGauge, Opts, Registry};

    use super::super::tests::STORE;
    use super::*;

    /// The HTML of the plot with this title.
    fn plot_of(kept: &Recorded, title: &str, uptime: u64) -> String {
        let mut page = String::new();
        let uptime = Duration::from_secs(uptime);
        kept.write(&mut page, None, Now { uptime, unix_ms: 0 }).unwrap();
        let plots = page.split("<figure").find(|plot| plot.contains(title));
        plots.unwrap().to_owned()
    }

    #[test]
    fn rates_means_and_gaps_are_plotted_as_they_were() {
        let registry = Registry::new();
        let labels = &["operation", "outcome"];
        let requests = IntCounterVec::new(Opts::new("quorate_kv_requests_total", "x"), labels).unwrap();
        let seconds = HistogramOpts::new("quorate_kv_request_seconds", "x");
        let seconds = HistogramVec::new(seconds, &["operation"]).unwrap();
        let stored = IntGauge::new("quorate_kv_storage_bytes", "x").unwrap();
        registry.register(Box::new(requests.clone())).unwrap();
        registry.register(Box::new(seconds.clone())).unwrap();
        registry.register(Box::new(stored.clone())).unwrap();
        let history = History::new(&STORE);
        let mut kept = history.kept();
        let mut sample = |second, ok, refused| {
            requests.with_label_values(&["set", "ok"]).inc_by(ok);
            requests.with_label_values(&["get", "refused"]).inc_by(refused);
            kept.sample(Duration::from_secs(second), &registry.gather());
        };
        sample(1000, 70, 1);
        stored.set(512);
        seconds.with_label_values(&["set"]).observe(0.002);
        seconds.with_label_values(&["set"]).observe(0.004);
        seconds.with_label_values(&["watch"]).observe(60.0);
        sample(1005, 40, 10);
        sample(1010, 0, 0);
        // After a gap of 90 seconds, the increase cannot be attributed to any moment.
        sample(1100, 9000, 0);
        sample(1105, 50, 0);
        let plot = plot_of(&kept, "Requests", 1105);
        assert!(
            plot.contains("class=\"line\" d=\"M500 0.0h0L505 100.0M600 0.0h0\""),
            "{plot}"
        );
        assert!(
            plot.contains("<b>10/s</b>") && plot.contains("<span>10/s</span>"),
            "{plot}"
        );
        let plot = plot_of(&kept, "Time for a put", 1105);
        assert!(
            plot.contains("d=\"M500 40.0h0\"") && plot.contains("<b>–</b>"),
            "{plot}"
        );
        let plot = plot_of(&kept, "Stored", 1105);
        assert!(
            plot.contains("M495 100.0h0L500 50.0L505 50.0M595 50.0h0L600 50.0"),
            "{plot}"
        );
        assert_eq!(kept.events.said(), ["10 × request refused"]);
    }

    #[test]
    fn memory_is_bounded_and_old_values_leave_the_plot() {
        let history = History::new(&STORE);
        let mut kept = history.kept();
        for second in 0..2000 {
            kept.sample(Duration::from_secs(second * 5), &[]);
        }
        assert_eq!(kept.samples.len(), SAMPLES_MAX);
        assert!(plot_of(&kept, "Requests", 9995).contains("no values yet"));
    }
}
