//! Generates the chart in `docs/reference/performance.md` from the table of results on that page.

use std::fs;

use crate::outcome::{Outcome, Verdict};

const PAGE: &str = "docs/reference/performance.md";
const CHART: &str = "docs/reference/performance.svg";

/// Where the bars begin, and the length of the longest one.
const LEFT: f64 = 250.0;
const BAR_MAX: f64 = 420.0;
const TOP: usize = 64;
const ROW_HEIGHT: usize = 32;
const SERIES: [(&str, &str); 2] =
    [("50 connections", "#1f6fb2"), ("with pipelines of 16", "#e08a1e")];

pub(crate) fn run() -> Outcome {
    let wrong = format!(
        "{PAGE}: each row of the table below the chart must begin with a name and two ratios"
    );
    fs::write(CHART, draw(&rows(&fs::read_to_string(PAGE)?).ok_or(wrong)?))?;
    println!("wrote {CHART}");
    Ok(Verdict::Passed)
}

fn rows(page: &str) -> Option<Vec<(String, [f64; 2])>> {
    let is_row = |line: &&str| line.starts_with('|');
    let (_, below) = page.split_once("(performance.svg)")?;
    let table = below.lines().skip_while(|line| !is_row(line)).take_while(is_row).skip(2);
    let row = |line: &str| {
        let mut cells = line.split('|').skip(1).map(str::trim);
        let name = cells.next()?.replace('&', "&amp;").replace('<', "&lt;");
        Some((name, [cells.next()?.parse().ok()?, cells.next()?.parse().ok()?]))
    };
    table.map(row).collect()
}

fn draw(rows: &[(String, [f64; 2])]) -> String {
    let unit = BAR_MAX / rows.iter().flat_map(|(_, ratios)| *ratios).fold(1.0, f64::max);
    let (bottom, one) = (TOP + ROW_HEIGHT * rows.len(), LEFT + unit);
    let mut lines = vec![
        format!("<svg xmlns='http://www.w3.org/2000/svg' width='720' height='{}' font-family='sans-serif' font-size='12'>", bottom + 24),
        "<rect width='100%' height='100%' fill='white'/>".to_owned(),
        "<text x='12' y='22' font-size='15'>CPU of all three nodes per command (less is better)</text>".to_owned(),
        format!("<path d='M{one:.0} {}V{bottom}' stroke='#999'/>", TOP - 6),
        format!("<text x='{one:.0}' y='{}' text-anchor='middle'>one redis-server</text>", bottom + 14),
    ];
    let bar = |x: f64, y: usize, width: f64, colour: &str, text: &str| {
        let label = format!("<text x='{:.0}' y='{}'>{text}</text>", x + width + 4.0, y + 10);
        format!("<rect x='{x}' y='{y}' width='{width:.0}' height='12' fill='{colour}'/>{label}")
    };
    for ((name, colour), x) in SERIES.iter().zip([LEFT, LEFT + 140.0]) {
        lines.push(bar(x, 36, 12.0, colour, name));
    }
    for ((name, ratios), y) in rows.iter().zip((TOP..).step_by(ROW_HEIGHT)) {
        lines.push(format!(
            "<text x='{}' y='{}' text-anchor='end'>{name}</text>",
            LEFT - 8.0,
            y + 17
        ));
        for ((ratio, (_, colour)), y) in ratios.iter().zip(SERIES).zip([y, y + 13]) {
            lines.push(bar(LEFT, y, ratio * unit, colour, &format!("{ratio:.2}")));
        }
    }
    lines.join("\n") + "\n</svg>\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bars_are_as_long_as_the_ratios_of_the_table_below_the_chart() {
        let chart =
            draw(&rows("| x |\n![](performance.svg)\n| | a | b |\n|-|\n| A < B | 2 | 0.5 | x |\n\n| other |").unwrap());
        for part in ["A &lt; B", "width='420'", "width='105'", "M460 "] {
            assert!(chart.contains(part), "{part} in {chart}");
        }
    }

    #[test]
    fn the_chart_shows_the_figures_of_the_page() {
        let read =
            |path| fs::read_to_string(format!("{}/../{path}", env!("CARGO_MANIFEST_DIR"))).unwrap();
        assert!(read(CHART) == draw(&rows(&read(PAGE)).unwrap()), "run `cargo xtask chart`");
    }
}
