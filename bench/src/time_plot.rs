//! Plots figures over time.

use std::path::Path;

use anyhow::anyhow;
use plotters::prelude::{
    BLACK, ChartBuilder, Color, IntoDrawingArea, LineSeries, Palette, Palette99, PathElement, SVGBackend,
    SeriesLabelPosition, WHITE,
};

/// One chart of a plot.
pub(crate) struct Chart {
    pub(crate) title: String,
    /// The label of the vertical axis, which starts at zero.
    pub(crate) unit: &'static str,
    /// The name of each curve, and its points as seconds and value.
    pub(crate) curves: Vec<(String, Vec<(f64, f64)>)>,
}

/// Draws the charts one below the other.
pub(crate) fn plot_over_time(path: &Path, charts: &[Chart]) -> anyhow::Result<()> {
    draw(path, charts).map_err(|error| anyhow!("drawing {}: {error}", path.display()))
}

fn draw(path: &Path, charts: &[Chart]) -> Result<(), Box<dyn std::error::Error>> {
    let height = 300 * u32::try_from(charts.len())?;
    let area = SVGBackend::new(path, (900, height)).into_drawing_area();
    area.fill(&WHITE)?;
    for (part, Chart { title, unit, curves }) in area.split_evenly((charts.len(), 1)).iter().zip(charts) {
        let points = || curves.iter().flat_map(|(_, points)| points);
        let seconds = points().map(|point| point.0).fold(1.0, f64::max);
        let highest = points().map(|point| point.1).fold(0.0, f64::max);
        let mut chart = ChartBuilder::on(part)
            .caption(title, ("sans-serif", 18))
            .margin(12)
            .x_label_area_size(36)
            .y_label_area_size(56)
            .build_cartesian_2d(0.0..seconds, 0.0..highest * 1.2 + 1.0)?;
        chart
            .configure_mesh()
            // The fine grid would be most of the file.
            .max_light_lines(0)
            .x_desc("seconds")
            .y_desc(*unit)
            .draw()?;
        for (index, (name, points)) in curves.iter().enumerate() {
            let color = Palette99::pick(index).to_rgba();
            chart
                .draw_series(LineSeries::new(points.iter().copied(), color.stroke_width(2)))?
                .label(name)
                .legend(move |(x, y)| PathElement::new([(x, y), (x + 18, y)], color.stroke_width(2)));
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plot_is_an_svg_that_names_its_series() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("plot.svg");
        let chart = Chart {
            title: "2,500 a second".to_owned(),
            unit: "responses per second",
            curves: vec![
                ("etcd".to_owned(), vec![(0.0, 1.0), (1.0, 2.0)]),
                ("quorate".to_owned(), vec![]),
            ],
        };
        plot_over_time(&path, &[chart]).unwrap();
        let text = std::fs::read_to_string(path).unwrap();
        assert!(text.starts_with("<svg") && text.contains("etcd") && text.contains("quorate"));
    }
}
