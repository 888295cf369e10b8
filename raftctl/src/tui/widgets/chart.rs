//! Charts: values over time as areas, a share as a bar, and a timeline of parts.

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    style::Style,
    text::Span,
    widgets::{RenderDirection, Sparkline, Widget},
};

use super::put;
use crate::tui::{text, theme};

/// Draws values as an area, the newest at the right end.
pub(crate) fn area(buffer: &mut Buffer, area: Rect, values: &[f64], style: Style) {
    let newest = values.iter().rev().take(area.width.into());
    let steps = u64::from(area.height) * 8;
    let top = top(newest.clone().copied().fold(0.0, f64::max));
    // Small values are drawn, too.
    let steps_of = |value: &f64| match *value {
        value if value > 0.0 => ((value / top * steps as f64) as u64).clamp(1, steps.max(1)),
        _ => 0,
    };
    Sparkline::default()
        .data(newest.map(steps_of).collect::<Vec<_>>())
        .max(steps)
        .direction(RenderDirection::RightToLeft)
        .style(style)
        .render(area, buffer);
}

/// Returns a round number not far above the highest value, so the scale does not change with each value.
fn top(highest: f64) -> f64 {
    const STEPS: [f64; 6] = [1.0, 1.5, 2.0, 3.0, 5.0, 7.5];
    if highest <= 0.0 || !highest.is_finite() {
        return 1.0;
    }
    let unit = 10f64.powf(highest.log10().floor());
    let step = STEPS.into_iter().find(|step| step * unit >= highest);
    step.unwrap_or(10.0) * unit
}

/// Returns a share as a bar: `▓▓▓░░`. Only 100 % fills it.
pub(crate) fn bar(percent: u64, cells: usize) -> String {
    let filled = match usize::try_from(percent) {
        Ok(used @ ..100) => (used * cells).div_ceil(100).min(cells.saturating_sub(1)),
        _ => cells,
    };
    "▓".repeat(filled) + &"░".repeat(cells - filled)
}

/// A part of a timeline.
pub(crate) struct Part {
    pub(crate) label: String,
    /// The beginning, in milliseconds since 1970. The part ends with the next one.
    pub(crate) since: u64,
    pub(crate) fill: &'static str,
    pub(crate) style: Style,
}

/// Draws a bar from the first part until now, and below it how long ago each part began.
///
/// ```text
/// n1 ██████████████████████████ n2 ▓▓▓▓▓▓▓▓▓▓▓▓▓▓▓▓▓▓▓▓▓▓▓▓▓▓▓▓▓▓▓
/// -5h 10m                      -2h 11m                       now
/// ```
pub(crate) fn timeline(buffer: &mut Buffer, area: Rect, parts: &[Part], now: u64) {
    let cells = u64::from(area.width);
    let begin = parts.first().map_or(now, |part| part.since).min(now);
    // Returns the column of a time.
    let cell = |at: u64| -> u16 {
        let passed = u128::from(at.clamp(begin, now) - begin);
        let cell = passed * u128::from(cells) / u128::from((now - begin).max(1));
        u16::try_from(cell).unwrap_or(area.width)
    };

    // The newest parts are drawn first, so that they keep at least one cell. `end` is the column at which the next bar
    // ends. The row of times is still empty to the left of `free`.
    let (mut end, mut free) = (area.width, area.width.saturating_sub(4));
    if area.width > 3 {
        let width = usize::from(area.width);
        put(buffer, area, 1, format!("{:>width$}", "now"));
    }

    for (index, part) in parts.iter().enumerate().rev() {
        // Draw the bar. A gap separates it from the previous part, if the bar has a cell to spare.
        let start = cell(part.since).min(end.saturating_sub(1));
        let width = end - start;
        let gap = u16::from(index > 0 && width > 1);
        let place = |x: u16, width: u16| Rect::new(area.x + x, area.y, width, area.height);
        let bar = place(start + gap, width - gap);
        let fill = part.fill.repeat(bar.width.into());
        put(buffer, bar, 0, Span::styled(fill, part.style));

        // Write the label over the start of the bar, if two cells of the fill remain.
        let label = format!("{} ", part.label);
        if text::width(&label) + 2 <= usize::from(bar.width) && !part.label.is_empty() {
            put(buffer, bar, 0, Span::styled(label, part.style));
        }

        // Write the age below the bar, unless it would touch the text to its right.
        let ago = std::time::Duration::from_millis(now.saturating_sub(part.since));
        let ago = format!("-{}", text::rounded(ago));
        let taken = start + gap + u16::try_from(ago.len()).unwrap_or(0);
        if taken < free {
            let mark = place(start + gap, taken - start);
            put(buffer, mark, 1, Span::styled(ago, theme::DIM));
            free = start;
        }

        end = start;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_scale_is_round() {
        for (highest, expected) in [
            (0.0, 1.0),
            (12_400.0, 15_000.0),
            (999.0, 1000.0),
            (31.0, 50.0),
        ] {
            assert!((top(highest) - expected).abs() < 1e-6, "{highest}");
        }
    }

    #[test]
    fn parts_are_as_long_as_they_lasted_and_the_newest_is_seen() {
        let part = |label: &str, since: u64, fill| Part {
            label: label.to_owned(),
            since: since * 1000,
            fill,
            style: theme::PLAIN,
        };
        let area = Rect::new(0, 0, 30, 2);
        let mut buffer = Buffer::empty(area);
        let parts = [part("a", 0, "#"), part("b", 30, "="), part("c", 60, "+")];
        timeline(&mut buffer, area, &parts, 60_000);
        let line = |y| -> String { (0..30).map(|x| buffer[(x, y)].symbol()).collect() };
        assert_eq!(line(0), "a ############# b ===========+");
        assert_eq!(line(1), "-1m             -30s       now");
    }
}
