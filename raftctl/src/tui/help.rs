//! The list of keys that `?` opens.

use ratatui::{
    buffer::Buffer,
    layout::Rect,
    text::{Line, Span},
};

use super::{
    bindings, text, theme,
    widgets::{Pane, Panel, centered, side_by_side},
};

pub(super) fn draw(
    buffer: &mut Buffer,
    area: Rect,
    pane: &mut Pane,
    sections: Vec<(&str, Vec<&bindings::Binding>)>,
) {
    let width = usize::from(area.width).min(112);
    let cells = width.saturating_sub(4);
    let section = |(title, keys): (&str, Vec<&bindings::Binding>)| -> Vec<Line> {
        let line = |key: &bindings::Binding| {
            let name = match key.keys {
                "" => format!(":{}", key.command),
                keys => keys.to_owned(),
            };
            let name = Span::styled(text::pad(&name, 14), theme::LEADER);
            Line::from(vec![name, Span::raw(key.about)])
        };
        let lines = keys.into_iter().map(line);
        let title = Line::styled(title.to_owned(), theme::BOLD);
        std::iter::once(title)
            .chain(lines)
            .chain([Line::default()])
            .collect()
    };
    let sections: Vec<Vec<Line>> = sections.into_iter().map(section).collect();
    let lines = match cells {
        90.. => side_by_side(sections, (cells - 3) / 2),
        _ => sections.concat(),
    };
    let place = centered(buffer, area, width, lines.len() + 2);
    pane.draw(
        buffer,
        place,
        Panel::new("Keys").bottom("Esc close", ""),
        &lines,
    );
}
