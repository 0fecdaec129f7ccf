//! Renders a report as a self-contained HTML page, without scripts, fonts or external requests.

use crate::plots;
use crate::study::{PRODUCT, Report, Study};
use crate::summary::Row;
use crate::tables::Table;

/// Longer tables are folded.
const UNFOLDED_ROWS_MAX: usize = 30;

impl Report {
    /// The page, with the tables `first` above the studies.
    #[must_use]
    pub fn html(&self, first: &[Table]) -> String {
        let notes = self.notes.iter().map(|note| format!("<p>{}</p>\n", escaped(note)));
        let body: String = notes.chain(first.iter().map(table)).chain(self.studies.iter().map(study)).collect();
        format!(
            "<!doctype html>\n<html lang=\"en\"><head><meta charset=\"utf-8\">\
             <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\"><title>Tidegate backtest</title>\
             <style>{}</style></head><body><h1>Tidegate backtest</h1><p>Tidegate under {}, compared with simpler \
             rules and an optimum that knows the future.</p>\n{body}</body></html>\n",
            include_str!("page.css"),
            escaped(&self.policy)
        )
    }
}

/// Escapes element content only. Names never go into attributes.
fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

fn table(table: &Table) -> String {
    let cells = |tag: &str, row: &[String]| {
        row.iter().map(|text| format!("<{tag}>{}</{tag}>", escaped(text))).collect::<Vec<_>>().concat()
    };
    let row = |row: &Vec<String>| {
        let bad = row.iter().any(|text| text == "DISQUALIFIED" || text == "NOT SERVED" || text.starts_with("MISSED"));
        let highlight = if row[0] == PRODUCT { "own" } else { "" };
        let class = if bad { "bad" } else { highlight };
        format!("<tr class=\"{class}\">{}</tr>\n", cells("td", row))
    };
    let open = if table.rows.len() <= UNFOLDED_ROWS_MAX { " open" } else { "" };
    let rows = table.rows.iter().map(row).collect::<String>();
    format!(
        "<details{open}><summary>{}</summary><table><tr>{}</tr>\n{rows}</table></details>\n",
        escaped(&table.title),
        cells("th", &table.header)
    )
}

fn figure(title: &str, caption: &str, svg: &str) -> String {
    format!("<figure><figcaption><b>{title}</b>{}</figcaption>{svg}</figure>\n", escaped(caption))
}

fn study(study: &Study) -> String {
    let head = format!("<h2>{}</h2><p>{}</p>\n", escaped(&study.title), escaped(&study.notes().join(" ")));
    let rows = &study.rows;
    let coloured = plots::coloured(&study.rows);
    let Some((product, colour)) = coloured.first() else { return head };
    let Some(timeline_data) = &study.timeline else { return head };
    let above = |ratio: f64| format!("{:.1} %", (ratio - 1.0) * 100.0);
    let days: f64 = study.cells.iter().map(|cell| cell.days).sum();
    let excess_flaps = match (product.flaps_above_optimum, product.flaps_above_with_shares) {
        (single, 0) => (single.to_string(), "more flaps than the optimum"),
        (single, split) => (format!("{single} + {split}"), "more flaps than the optimum: single-site + split"),
    };
    let figures = [
        (above(product.ratio.mean), "above the optimum, mean"),
        (above(product.ratio.worst), "in the worst case"),
        (format!("{:.2}", f64::from(product.total.economic_moves) / days), "moves per class per day"),
        excess_flaps,
        (product.total.violations().to_string(), "violations"),
    ];
    let figures = figures.map(|(figure, what)| format!("<div><b>{figure}</b>{what}</div>")).concat();
    let legend = coloured.iter().map(|(row, c)| {
        format!("<span><i style=\"background:rgb({},{},{})\"></i>{}</span>", c.0, c.1, c.2, escaped(&row.player))
    });
    let legend = legend.collect::<Vec<_>>().concat();
    let caption = format!("{}. Blue: Tidegate. Dark: the optimum. Shaded: no spot capacity.", timeline_data.caption);
    let timeline = figure("Where the load ran", &caption, &plots::timeline(timeline_data, *colour));
    let circled = "Circled: on the Pareto front of dollars, carbon and SLO minutes.";
    let front = |title, axis, value: fn(&Row) -> f64| figure(title, circled, &plots::front(rows, axis, value));
    let marks = "Dot: the mean, with its 95 % confidence interval. Cross: the worst case. Hollow: disqualified.";
    let plots = [
        figure("Distance from the optimum", marks, &plots::ranking(rows)),
        figure(
            "By migration cost",
            "The mean for each fixed cost of a move, without transfer and overlap.",
            &plots::by_migration(rows),
        ),
        front("Cost and carbon", "kg CO2e", |row| row.total.carbon_kg),
        if coloured.iter().any(|(row, _)| row.total.slo_minutes > 0.0) {
            front("Cost and slow responses", "SLO minutes", |row| row.total.slo_minutes)
        } else {
            front("Cost and number of moves", "economic moves", |row| f64::from(row.total.economic_moves))
        },
    ];
    format!(
        "{head}<div class=\"figures\">{figures}</div><div class=\"plots\">{timeline}</div><p class=\"legend\">{legend}</p>\
         <div class=\"plots\">{}</div>{}",
        plots.concat(),
        study.tables().iter().map(table).collect::<String>()
    )
}
