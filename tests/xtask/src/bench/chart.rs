//! Draws Wattle's relative speeds as an SVG bar chart.

use super::summary::Row;

const WIDTH_PX: usize = 750;
const HEADER_PX: usize = 72;
const ROW_PX: usize = 28;
const FOOTER_PX: usize = 60;
/// Horizontal position of equal speed.
const PARITY_PX: f64 = 592.0;
/// Length of a bar for a factor of two. The scale is logarithmic, so half and double look equally far from parity.
const DOUBLING_PX: f64 = 34.0;
/// The ends of the scale. A bar stops there, and its label has the true speed.
const MIN_SPEED: f64 = 1.0 / 16.0;
const MAX_SPEED: f64 = 8.0;
const TICKS: [f64; 4] = [0.1, 0.3, 1.0, 3.0];

const FASTER: &str = "#1f6fb2";
const SLOWER: &str = "#b85c14";
const MUTED: &str = "#57606a";

/// A chart with a bar for each row whose peer was measured.
pub(super) fn render(rows: &[Row]) -> String {
    let measured: Vec<_> = rows.iter().filter_map(|row| Some((row, row.speed?))).collect();
    let bottom = HEADER_PX + measured.len() * ROW_PX;
    let height = bottom + FOOTER_PX;
    let bars: String =
        measured.iter().enumerate().map(|(index, (row, speed))| bar(index, row, *speed)).collect();
    let ticks = TICKS.map(|speed| tick(speed, bottom)).concat();
    let note = height - 16;
    format!(
        r##"<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH_PX}" height="{height}" viewBox="0 0 {WIDTH_PX} {height}"
 role="img" font-family="Helvetica, Arial, sans-serif" font-size="14" fill="#1f2328">
<title>Wattle's speed relative to its peers</title>
<rect width="100%" height="100%" rx="8" fill="#fff"/>
<text x="20" y="32" font-size="17" font-weight="bold">Wattle's speed relative to its peers</text>
<text x="20" y="62" fill="{MUTED}">job</text>
<text x="322" y="62" fill="{MUTED}">peer</text>
<text x="{PARITY_PX}" dx="-10" y="62" text-anchor="end" fill="{SLOWER}">Wattle is slower</text>
<text x="{PARITY_PX}" dx="10" y="62" fill="{FASTER}">Wattle is faster</text>
{bars}<path d="M{PARITY_PX} {HEADER_PX}V{bottom}" stroke="{MUTED}"/>
{ticks}<text x="20" y="{note}" font-size="13" fill="{MUTED}">† With instance reuse. The scale is logarithmic.</text>
</svg>
"##
    )
}

fn bar(index: usize, row: &Row, speed: f64) -> String {
    let Row { label, peer, .. } = row;
    let top = HEADER_PX + index * ROW_PX;
    let stripe = if index.is_multiple_of(2) { "#f3f5f7" } else { "none" };
    let end = position(speed);
    let (colour, anchor, gap) =
        if speed < 1.0 { (SLOWER, "end", -6) } else { (FASTER, "start", 6) };
    format!(
        r#"<g transform="translate(0 {top})">
 <rect width="100%" height="{ROW_PX}" fill="{stripe}"/>
 <text x="20" y="19">{label}</text>
 <text x="322" y="19" fill="{MUTED}">{peer}</text>
 <path d="M{PARITY_PX} 14H{end:.1}" stroke="{colour}" stroke-width="16"/>
 <text x="{end:.1}" dx="{gap}" y="19" text-anchor="{anchor}">{speed:.2}×</text>
</g>
"#
    )
}

fn tick(speed: f64, top: usize) -> String {
    let x = position(speed);
    format!(
        r#"<path d="M{x:.1} {top}v5" stroke="{MUTED}"/>
<text x="{x:.1}" y="{top}" dy="20" font-size="13" text-anchor="middle" fill="{MUTED}">{speed}×</text>
"#
    )
}

fn position(speed: f64) -> f64 {
    PARITY_PX + speed.clamp(MIN_SPEED, MAX_SPEED).log2() * DOUBLING_PX
}
