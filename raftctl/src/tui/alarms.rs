//! The alarms of all members, above every screen.

use ratatui::{buffer::Buffer, layout::Rect, text::Span};

use super::{
    monitor::{Monitor, Survey, label},
    text, theme,
    widgets::{inset, put},
};

/// Draws the alarms in at most a third of an area, and returns the rest of it.
pub(super) fn draw(buffer: &mut Buffer, area: Rect, monitor: &Monitor) -> Rect {
    let alarms = monitor.survey.as_ref().map_or_else(Vec::new, alarms);
    let inner = inset(area, 1);
    let lines = fit(alarms, inner.width.into(), usize::from(area.height / 3));
    let style = theme::WARNING.patch(theme::BOLD);
    let mut rest = area;
    for (row, line) in lines.into_iter().enumerate() {
        put(buffer, inner, row, Span::styled(line, style));
        (rest.y, rest.height) = (rest.y + 1, rest.height - 1);
    }
    rest
}

/// Returns each alarm once, with the members that report it.
fn alarms(survey: &Survey) -> Vec<String> {
    let mut alarms: Vec<(&str, Vec<&str>)> = Vec::new();
    for seen in &survey.members {
        let name = label(&seen.member);
        for alarm in seen.status().into_iter().flat_map(|status| &status.alarms) {
            match alarms.iter_mut().find(|(known, _)| known == alarm) {
                Some((_, names)) => names.push(name),
                None => alarms.push((alarm, vec![name])),
            }
        }
    }
    let line = |(alarm, names): (&str, Vec<&str>)| format!("! {}: {alarm}", names.join(", "));
    alarms.into_iter().map(line).collect()
}

/// Returns at most `rows` lines: the whole alarms, or else a line for each, or else the first ones.
fn fit(mut alarms: Vec<String>, cells: usize, rows: usize) -> Vec<String> {
    let wrap = |alarm: &String| text::wrap(alarm, cells);
    let whole: Vec<String> = alarms.iter().flat_map(wrap).collect();
    if whole.len() <= rows {
        return whole;
    }
    if alarms.len() > rows {
        let hidden = alarms.split_off(rows.saturating_sub(1)).len();
        alarms.push(format!("! {hidden} more alarms; press !"));
        alarms.truncate(rows);
    }
    alarms
}
