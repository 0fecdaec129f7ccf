//! SVG plots for the backtest's HTML report.

use crate::DAY;
use crate::oracle::Oracle;
use crate::study::{Lane, TimelineData};
use crate::summary::{Role, Row};
use plotters::coord::{Shift, types::RangedCoordf64};
use plotters::prelude::*;
use std::ops::Range;
use tidegate_domain::Millis;

type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;
type Chart<'a, 'b> = ChartContext<'a, SVGBackend<'b>, Cartesian2d<RangedCoordf64, RangedCoordf64>>;
type Drawn<T> = Result<T, DrawingAreaErrorKind<std::io::Error>>;

struct Axis<'a> {
    title: &'a str,
    range: Range<f64>,
    /// Approximate number of labels.
    labels: usize,
    format: &'a dyn Fn(&f64) -> String,
}

const INK: RGBColor = RGBColor(0x33, 0x41, 0x55);
const FAINT: RGBColor = RGBColor(0xe6, 0xea, 0xf0);
const COLOURS: [u32; 9] = [0x0b63ce, 0x8a8f98, 0x8c6d46, 0xc62839, 0xee7733, 0xc9a400, 0xb04fb0, 0x2a9d55, 0x22b2c4];
const HALF: (u32, u32) = (560, 330);

/// The rows to draw, each with its colour. Excludes oracles and rows without a ratio.
pub(crate) fn coloured(rows: &[Row]) -> Vec<(&Row, RGBColor)> {
    let colours = COLOURS.into_iter().cycle().map(u32::to_be_bytes).map(|[_, r, g, b]| RGBColor(r, g, b));
    let contestants = &rows[..rows.len().saturating_sub(Oracle::ALL.len())];
    contestants.iter().zip(colours).filter(|(row, _)| row.total.unserved == 0).collect()
}

fn svg(size: (u32, u32), draw: impl FnOnce(&Area) -> Drawn<()>) -> String {
    let mut text = String::new();
    let drawn = draw(&SVGBackend::with_string(&mut text, size).into_drawing_area());
    drawn.map_or_else(|error| format!("<p>No plot: {error}</p>"), |()| text)
}

fn chart<'a, 'b>(area: &'a Area<'b>, left: u32, x: Axis, y: Axis) -> Drawn<Chart<'a, 'b>> {
    let mut builder = ChartBuilder::on(area);
    builder.margin(10).margin_right(24).x_label_area_size(42).y_label_area_size(left);
    let mut chart = builder.build_cartesian_2d(x.range, y.range)?;
    let mut mesh = chart.configure_mesh();
    mesh.max_light_lines(0).bold_line_style(FAINT).axis_style(FAINT).label_style(("sans-serif", 15, &INK));
    mesh.x_desc(x.title).x_labels(x.labels).x_label_formatter(x.format);
    mesh.y_desc(y.title).y_labels(y.labels).y_label_formatter(y.format);
    mesh.draw()?;
    Ok(chart)
}

fn padded_range(values: impl Iterator<Item = f64>) -> Range<f64> {
    let mut low = f64::MAX;
    let mut high = f64::MIN;
    for value in values {
        low = low.min(value);
        high = high.max(value);
    }
    let margin = ((high - low) * 0.08).max(0.01);
    low - margin..high + margin
}

/// The label at an integer position.
fn nth(names: &[String], at: f64) -> String {
    let is_integer = (at - at.round()).abs() < 1e-6;
    if is_integer { names.get(at.abs().round() as usize).cloned().unwrap_or_default() } else { String::new() }
}

/// Log10 of the percentage above the optimum, with a floor of 0.1%.
fn excess(ratio: f64) -> f64 {
    ((ratio - 1.0) * 100.0).max(0.1).log10()
}

/// A logarithmic axis of cost above the optimum, with both ends rounded outwards to a power of ten.
fn excess_axis(ratios: impl Iterator<Item = f64>) -> Axis<'static> {
    let mut low = 0.0_f64;
    let mut high = 1.0_f64;
    for power in ratios.map(excess) {
        low = low.min(power.floor());
        high = high.max(power.ceil());
    }
    Axis {
        title: "above the optimum",
        range: low - 0.05..high + 0.05,
        labels: (high - low) as usize + 1,
        format: &|power| format!("{} %", (10_f64.powf(*power + 1.0)).round() / 10.0),
    }
}

fn dot(row: &Row, colour: RGBColor, at: (f64, f64)) -> Circle<(f64, f64), i32> {
    Circle::new(at, 5, if row.disqualified { colour.stroke_width(2) } else { colour.filled() })
}

pub(crate) fn ranking(rows: &[Row]) -> String {
    let mut rows = coloured(rows);
    rows.sort_by(|a, b| b.0.ratio.mean.total_cmp(&a.0.ratio.mean));
    let names: Vec<String> = rows.iter().map(|(row, _)| row.player.clone()).collect();
    svg(HALF, |area| {
        let x = excess_axis(rows.iter().flat_map(|(row, _)| [row.ratio.mean, row.ratio.worst]));
        let y = Axis {
            title: "",
            range: -0.5..names.len() as f64 - 0.5,
            labels: names.len(),
            format: &|at| nth(&names, *at),
        };
        let mut chart = chart(area, 120, x, y)?;
        for (at, (row, colour)) in rows.iter().enumerate() {
            let point = |ratio| (excess(ratio), at as f64);
            chart.draw_series(LineSeries::new([row.ratio.mean, row.ratio.worst].map(point), colour))?;
            let interval = row.interval.into_iter().flatten().map(point);
            chart.draw_series(LineSeries::new(interval, colour.mix(0.3).stroke_width(14)))?;
            chart.draw_series([dot(row, *colour, point(row.ratio.mean))])?;
            chart.draw_series([Cross::new(point(row.ratio.worst), 4, colour.stroke_width(2))])?;
        }
        Ok(())
    })
}

pub(crate) fn by_migration(rows: &[Row]) -> String {
    let names: Vec<String> = rows[0].by_migration.iter().map(|(cost, _)| format!("${cost}")).collect();
    let rows = coloured(rows);
    svg(HALF, |area| {
        let y = excess_axis(rows.iter().flat_map(|(row, _)| &row.by_migration).map(|(_, spread)| spread.mean));
        let x = Axis {
            title: "fixed cost of a move",
            range: -0.2..names.len() as f64 - 0.8,
            labels: names.len().min(10),
            format: &|at| nth(&names, *at),
        };
        let mut chart = chart(area, 80, x, y)?;
        for (row, colour) in rows.iter().rev() {
            let points = row.by_migration.iter().enumerate().map(|(at, (_, spread))| (at as f64, excess(spread.mean)));
            let style = colour.filled().stroke_width(if row.role == Role::Product { 4 } else { 1 });
            chart.draw_series(LineSeries::new(points, style).point_size(3))?;
        }
        Ok(())
    })
}

/// Billed dollars against another metric, for Tidegate and each baseline policy that broke no rule.
pub(crate) fn front(rows: &[Row], title: &str, figure: fn(&Row) -> f64) -> String {
    let mut rows = coloured(rows);
    rows.retain(|(row, _)| row.role == Role::Product || (row.role == Role::Alternative && !row.disqualified));
    svg(HALF, |area| {
        let label = |value: &f64| format!("{}", (value * 1e3).round() / 1e3 + 0.0);
        let billed = padded_range(rows.iter().map(|(row, _)| row.total.billed()));
        let figures = padded_range(rows.iter().map(|(row, _)| figure(row)));
        let x = Axis { title: "billed dollars", range: billed, labels: 6, format: &label };
        let y = Axis { title, range: figures, labels: 6, format: &label };
        let mut chart = chart(area, 80, x, y)?;
        for (row, colour) in rows.iter().rev() {
            let at = (row.total.billed(), figure(row));
            chart
                .draw_series([dot(row, *colour, at)].into_iter().chain(row.pareto.then(|| Circle::new(at, 9, INK))))?;
        }
        Ok(())
    })
}

pub(crate) fn timeline(data: &TimelineData, product: RGBColor) -> String {
    let names: Vec<String> = data.lanes.iter().map(|lane| lane.name.clone()).collect();
    let day = |time: Millis| time.0 as f64 / DAY.0 as f64;
    svg((1_160, 64 + 30 * names.len() as u32), |area| {
        let x = Axis {
            title: "day",
            range: 0.0..day(data.end),
            labels: 16,
            format: &|day| format!("{}", (day * 1e3).round() / 1e3),
        };
        let y = Axis {
            title: "",
            range: 0.5 - names.len() as f64..0.5,
            labels: names.len(),
            format: &|at| nth(&names, *at),
        };
        let mut chart = chart(area, 170, x, y)?;
        for (lane, Lane { region, gaps, .. }) in data.lanes.iter().enumerate() {
            let bar = |[from, to]: [Millis; 2], low: f64, high: f64, colour: RGBColor| {
                Rectangle::new([(day(from), low - lane as f64), (day(to), high - lane as f64)], colour.filled())
            };
            chart.draw_series(gaps.iter().map(|gap| bar(*gap, -0.42, 0.42, RGBColor(0xfb, 0xe0, 0xcf))))?;
            for (path, (height, colour)) in data.paths.iter().zip([(0.3, product), (-0.2, INK)]) {
                let stays = path.iter().zip(path.iter().skip(1).map(|next| next.at).chain([data.end]));
                chart.draw_series(stays.filter_map(|(step, until)| {
                    let share = step.weights.iter().find(|w| w.region.at() == *region)?.share;
                    Some(bar([step.at, until], 0.0, height * f64::from(share.get()) / 1e4, colour))
                }))?;
            }
        }
        Ok(())
    })
}
