//! Renders a dashboard's panels from Prometheus query results, as an image for the manual.

use std::path::Path;

use anyhow::anyhow;
use plotters::coord::Shift;
use plotters::prelude::{
    BLACK, ChartBuilder, Color, DrawingArea, IntoDrawingArea, LineSeries, Palette, Palette99, PathElement,
    SVGBackend, SeriesLabelPosition, WHITE,
};

/// A dashboard panel with its time series.
#[derive(Debug, Clone)]
pub struct Panel {
    /// The title of the panel.
    pub title: String,
    /// The name of each series, and its points as (seconds, value).
    pub lines: Vec<(String, Vec<(f64, f64)>)>,
}

type Drawn = Result<(), Box<dyn std::error::Error>>;

/// Draws the panels, two per row.
pub fn draw(path: &Path, panels: &[Panel]) -> anyhow::Result<()> {
    let rows = panels.len().div_ceil(2);
    let height = u32::try_from(rows)
        .unwrap_or(u32::MAX)
        .saturating_mul(PANEL_HEIGHT);
    let drawn = || -> Drawn {
        let area = SVGBackend::new(path, (2 * PANEL_WIDTH, height)).into_drawing_area();
        area.fill(&WHITE)?;
        for (place, panel) in area.split_evenly((rows, 2)).iter().zip(panels) {
            draw_panel(place, panel)?;
        }
        area.present()?;
        Ok(())
    };
    drawn().map_err(|error| anyhow!("drawing {}: {error}", path.display()))
}

fn draw_panel(area: &DrawingArea<SVGBackend<'_>, Shift>, panel: &Panel) -> Drawn {
    let points = || panel.lines.iter().flat_map(|(_, points)| points);
    let first = points().map(|(time, _)| *time).fold(f64::INFINITY, f64::min);
    let last = points().map(|(time, _)| *time).fold(f64::NEG_INFINITY, f64::max);
    let top = points().map(|(_, value)| *value).fold(0.0, f64::max);
    let seconds = if last > first { last - first } else { 1.0 };
    let top = if top > 0.0 { top * 1.15 } else { 1.0 };
    let mut chart = ChartBuilder::on(area)
        .caption(&panel.title, ("sans-serif", 15))
        .margin(10)
        .x_label_area_size(22)
        .y_label_area_size(64)
        .build_cartesian_2d(0.0..seconds, 0.0..top)?;
    chart
        .configure_mesh()
        .max_light_lines(0)
        .x_label_formatter(&|second| format!("{second:.0} s"))
        .y_label_formatter(&|value| short(*value))
        .draw()?;
    for (index, (name, points)) in panel.lines.iter().take(LINES_MAX).enumerate() {
        let color = Palette99::pick(index).to_rgba();
        let points = points.iter().map(|(time, value)| (time - first, *value));
        chart
            .draw_series(LineSeries::new(points, color.stroke_width(2)))?
            .label(name)
            .legend(move |(x, y)| PathElement::new([(x, y), (x + 14, y)], color.stroke_width(2)));
    }
    if panel.lines.iter().any(|(name, _)| !name.is_empty()) {
        chart
            .configure_series_labels()
            .position(SeriesLabelPosition::UpperLeft)
            .background_style(WHITE.mix(0.7))
            .border_style(BLACK.mix(0.2))
            .label_font(("sans-serif", 11))
            .draw()?;
    }
    Ok(())
}

/// Formats a number with an SI prefix.
fn short(value: f64) -> String {
    match value.abs() {
        size if size >= 1e9 => format!("{:.1}G", value / 1e9),
        size if size >= 1e6 => format!("{:.1}M", value / 1e6),
        size if size >= 1e3 => format!("{:.1}k", value / 1e3),
        size if size >= 1.0 || size == 0.0 => format!("{value:.1}"),
        _ => format!("{value:.4}"),
    }
}

const PANEL_WIDTH: u32 = 480;
const PANEL_HEIGHT: u32 = 220;

/// Maximum number of series per panel; more would hide each other.
const LINES_MAX: usize = 8;
