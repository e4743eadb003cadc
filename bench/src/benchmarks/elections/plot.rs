//! Plots the distribution of failover times next to published distributions.

use std::path::Path;

use anyhow::anyhow;
use plotters::prelude::{
    BLACK, ChartBuilder, Circle, Color, IntoDrawingArea, IntoLogRange, LineSeries, Palette, Palette99,
    PathElement, SVGBackend, SeriesLabelPosition, WHITE,
};

use super::published::{PAPER, Published};
use super::{Counts, Setting, durations};

/// etcd 3.4.23 with its default election timeouts of 1,000 to 2,000 ms: the minimum, median and maximum of 12 elections
/// among three members, on the same machine as the other results.
const ETCD: Published = Published {
    name: "etcd 3.4, defaults",
    points: &[(0.0, 1000.0), (0.5, 1500.0), (1.0, 1700.0)],
};

/// Range of the time axis, in milliseconds.
const SHOWN_MS: std::ops::Range<f64> = 50.0..20_000.0;

/// Draws the elections in virtual time above those of real processes. Circles are published points.
pub(super) fn plot(path: &Path, settings: &[Setting]) -> anyhow::Result<()> {
    draw(path, settings).map_err(|error| anyhow!("drawing {}: {error}", path.display()))
}

type Read = fn(&Setting) -> &Counts;

fn draw(path: &Path, settings: &[Setting]) -> Result<(), Box<dyn std::error::Error>> {
    let area = SVGBackend::new(path, (900, 1000)).into_drawing_area();
    area.fill(&WHITE)?;
    let parts: [(&str, Read); 2] = [
        ("simulated; circles: Raft paper, figure 16", |setting| {
            &setting.simulated
        }),
        ("with real processes; circles: Raft paper, etcd", |setting| {
            &setting.real
        }),
    ];
    for (area, (title, read)) in area.split_evenly((2, 1)).iter().zip(parts) {
        let mut chart = ChartBuilder::on(area)
            .caption(title, ("sans-serif", 18))
            .margin(12)
            .x_label_area_size(36)
            .y_label_area_size(56)
            .build_cartesian_2d(SHOWN_MS.log_scale(), 0.0..1.0_f64)?;
        chart
            .configure_mesh()
            .x_desc("milliseconds without a leader")
            .y_desc("fraction of elections")
            .draw()?;
        for (index, setting) in settings.iter().enumerate() {
            let color = Palette99::pick(index).to_rgba();
            let points = distribution(read(setting));
            chart
                .draw_series(LineSeries::new(points, color.stroke_width(2)))?
                .label(&setting.time_outs)
                .legend(move |(x, y)| PathElement::new([(x, y), (x + 18, y)], color.stroke_width(2)));
            let paper = PAPER.iter().find(|line| line.name == setting.time_outs);
            let points = paper.map_or(&[][..], |line| line.points).iter();
            let shown = points.filter(|(_, ms)| SHOWN_MS.contains(ms));
            chart.draw_series(shown.map(|(part, ms)| Circle::new((*ms, *part), 4, color.stroke_width(1))))?;
        }
        let points = ETCD.points.iter();
        chart
            .draw_series(points.map(|(part, ms)| Circle::new((*ms, *part), 4, BLACK.stroke_width(1))))?
            .label(ETCD.name)
            .legend(|(x, y)| Circle::new((x + 9, y), 4, BLACK.stroke_width(1)));
        chart
            .configure_series_labels()
            .position(SeriesLabelPosition::LowerRight)
            .background_style(WHITE.mix(0.8))
            .border_style(BLACK.mix(0.4))
            .draw()?;
    }
    area.present()?;
    Ok(())
}

#[expect(clippy::cast_precision_loss, reason = "counts of a few thousand")]
fn distribution(counts: &Counts) -> Vec<(f64, f64)> {
    let sorted = durations(counts);
    let all = sorted.len() as f64;
    let ranked = sorted.iter().enumerate();
    ranked
        .map(|(rank, took)| (took.as_secs_f64() * 1e3, (rank + 1) as f64 / all))
        .collect()
}
