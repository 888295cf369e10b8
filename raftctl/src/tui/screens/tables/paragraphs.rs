//! Draws items whose texts must not be cut. The first field is a label, and each other one a paragraph.

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};

use super::Item;
use crate::tui::{text, theme, widgets::put};

/// The cells for a label.
const LABEL: usize = 9;

/// Draws the items, and scrolls so that the selected one is visible.
pub(super) fn draw<'a>(
    buffer: &mut Buffer,
    area: Rect,
    items: impl Iterator<Item = &'a Item>,
    selected: usize,
) {
    let cells = usize::from(area.width).saturating_sub(LABEL + 2);
    let (mut lines, mut hidden) = (Vec::new(), 0);
    for (at, item) in items.enumerate() {
        let Some((label, paragraphs)) = item.fields.split_first() else {
            continue;
        };
        let (start, mark) = (lines.len(), if at == selected { "▌" } else { " " });
        for field in paragraphs {
            for line in text::wrap(&field.text, cells) {
                let word = if lines.len() == start {
                    &label.text
                } else {
                    ""
                };
                lines.push(Line::from_iter([
                    Span::styled(mark, theme::LEADER),
                    Span::styled(text::pad(word, LABEL), label.style),
                    Span::styled(line, field.style),
                ]));
            }
        }
        if at == selected {
            hidden = lines.len().saturating_sub(area.height.into()).min(start);
        }
        lines.push(Line::default());
    }
    for (row, line) in lines.into_iter().skip(hidden).enumerate() {
        put(buffer, area, row, line);
    }
}
