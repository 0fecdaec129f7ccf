//! Draws two SVG plots: detection times, and bytes per node.

use super::DetectionSamples;
use super::cluster::GossipOverhead;
use anyhow::{Context, Result};
use std::fmt::Write;
use std::path::Path;

const WIDTH: f64 = 640.0;
const HEIGHT: f64 = 300.0;
const LEFT: f64 = 60.0;
const RIGHT: f64 = 150.0;
const TOP: f64 = 34.0;
const BOTTOM: f64 = 44.0;
const OURS: &str = "#0b6e99";
const PEER: &str = "#c4521b";

/// Writes `detection-times.svg` and `detection-bytes.svg`.
pub(super) fn write(
    dir: &Path,
    all: &[DetectionSamples],
    swim: &GossipOverhead,
    reports: &GossipOverhead,
    peer: &str,
) -> Result<()> {
    std::fs::create_dir_all(dir)?;
    let save = |name: &str, text: String| {
        let path = dir.join(name);
        std::fs::write(&path, text).with_context(|| path.display().to_string())
    };
    save("detection-times.svg", times(all, peer))?;
    let bars = [
        ("SWIM, unencrypted", swim.payload_rate(), 350.0),
        ("SWIM, encrypted", swim.sealed_rate(), 650.0),
        ("with reports of 100 targets", reports.sealed_rate(), 1_500.0),
    ];
    save("detection-bytes.svg", bytes(&bars))
}

fn frame(title: &str, height: f64) -> String {
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {height}\" font-family=\"sans-serif\" \
         font-size=\"12\">\n<rect width=\"{WIDTH}\" height=\"{height}\" fill=\"#fff\"/>\n\
         <text x=\"{LEFT}\" y=\"20\" font-size=\"14\">{title}</text>\n"
    )
}

/// Cumulative distribution of the time until all members detected the failure.
fn times(all: &[DetectionSamples], peer: &str) -> String {
    let peer = peer.split(" (").next().unwrap_or(peer);
    let max = all.iter().flat_map(|t| t.ours.iter().chain(&t.serf)).map(|t| t.all).fold(1_000.0, f64::max);
    let end = (max / 2_000.0).ceil() * 2_000.0;
    let x = |ms: f64| LEFT + ms / end * (WIDTH - LEFT - RIGHT);
    let y = |share: f64| HEIGHT - BOTTOM - share * (HEIGHT - TOP - BOTTOM);
    let mut out = frame("Time until all 31 other members detect a killed one", HEIGHT);
    let (bottom, top, right) = (y(0.0), y(1.0), WIDTH - RIGHT);
    for seconds in (0..=(end / 1_000.0) as u32).step_by(2) {
        let (at, label_y) = (x(f64::from(seconds) * 1_000.0), bottom + 16.0);
        out += &format!(r##"<path d="M{at:.1} {bottom:.1}V{top:.1}" stroke="#ddd"/>"##);
        let _ = writeln!(out, r#"<text x="{at:.1}" y="{label_y:.1}" text-anchor="middle">{seconds} s</text>"#);
    }
    for share in [0.0, 0.5, 1.0] {
        let (at, label_x, percent) = (y(share), LEFT - 6.0, share * 100.0);
        out += &format!(r##"<path d="M{LEFT} {at:.1}H{right:.1}" stroke="#ddd"/>"##);
        let _ = writeln!(out, r#"<text x="{label_x}" y="{:.1}" text-anchor="end">{percent:.0} %</text>"#, at + 4.0);
    }
    let (middle, caption) = (x(end / 2.0), "time since kill -9; share of samples");
    let _ = writeln!(out, r#"<text x="{middle:.1}" y="{:.1}" text-anchor="middle">{caption}</text>"#, HEIGHT - 10.0);
    let mut line = 0.0;
    for kills in all {
        let dash = ["", "6 3", "2 3"][(kills.loss_percent as usize / 5).min(2)];
        for (samples, colour, name) in [(&kills.ours, OURS, "Tidegate"), (&kills.serf, PEER, peer)] {
            let mut sorted: Vec<f64> = samples.iter().map(|t| t.all).collect();
            sorted.sort_by(f64::total_cmp);
            let mut path = format!("M{:.1} {:.1}", x(0.0), y(0.0));
            for (i, ms) in sorted.iter().enumerate() {
                let _ = write!(path, "H{:.1}V{:.1}", x(*ms), y((i + 1) as f64 / sorted.len() as f64));
            }
            let at = TOP + 8.0 + line * 18.0;
            let _ = writeln!(
                out,
                "<path d=\"{path}\" fill=\"none\" stroke=\"{colour}\" stroke-width=\"2\" stroke-dasharray=\"{dash}\"/>\n\
                 <path d=\"M{0} {at}h18\" stroke=\"{colour}\" stroke-width=\"2\" stroke-dasharray=\"{dash}\"/>\
                 <text x=\"{1}\" y=\"{2}\" font-size=\"10\">{name}, {3} %</text>",
                WIDTH - RIGHT + 6.0,
                WIDTH - RIGHT + 28.0,
                at + 4.0,
                kills.loss_percent
            );
            line += 1.0;
        }
    }
    out + "</svg>\n"
}

/// Bar chart with a limit marked on each bar.
fn bytes(bars: &[(&str, f64, f64)]) -> String {
    let left = 190.0;
    let end = bars.iter().map(|b| b.1.max(b.2)).fold(1.0, f64::max) * 1.15;
    let x = |v: f64| left + v / end * (WIDTH - left - 70.0);
    let height = 70.0 + bars.len() as f64 * 36.0;
    let mut out = frame("Bytes per second per node at 5 % loss, 32 members, including IP and UDP headers", height);
    for (i, (name, value, target)) in bars.iter().enumerate() {
        let y = TOP + i as f64 * 36.0;
        let colour = if value <= target { OURS } else { PEER };
        let _ = writeln!(
            out,
            "<text x=\"{0}\" y=\"{1}\" text-anchor=\"end\">{name}</text>\
             <rect x=\"{left}\" y=\"{y}\" width=\"{2:.1}\" height=\"22\" fill=\"{colour}\"/>\
             <text x=\"{3:.1}\" y=\"{1}\">{value:.0}</text>\
             <path d=\"M{4:.1} {5}v30\" stroke=\"#000\" stroke-dasharray=\"3 2\"/>",
            left - 8.0,
            y + 15.0,
            x(*value) - left,
            x(value.max(*target)) + 6.0,
            x(*target),
            y - 4.0
        );
    }
    let _ = writeln!(out, "<text x=\"{left}\" y=\"{:.1}\" font-size=\"11\">dashed: target</text>", height - 14.0);
    out + "</svg>\n"
}

#[cfg(test)]
mod tests {
    use super::super::DetectionSample;
    use super::*;

    #[test]
    fn plots_contain_every_curve_and_bar() {
        let of = |all: &[f64]| all.iter().map(|all| DetectionSample { first: 1.0, all: *all }).collect();
        let all =
            [5, 10].map(|loss_percent| DetectionSamples { loss_percent, ours: of(&[3e3, 4e3]), serf: of(&[9e3]) });
        let svg = times(&all, "serf 1 (x)");
        assert_eq!(svg.matches("fill=\"none\"").count(), 4);
        assert!(svg.contains("serf 1, 10 %") && svg.contains("10 s") && svg.ends_with("</svg>\n"));
        // The slower of the two samples takes the curve to 100%.
        assert!(svg.contains(&format!("V{TOP:.1}\" fill")), "{svg}");
        let bars = bytes(&[("a", 300.0, 350.0), ("b", 700.0, 650.0)]);
        assert_eq!((bars.matches(OURS).count(), bars.matches(PEER).count()), (1, 1));
    }
}
