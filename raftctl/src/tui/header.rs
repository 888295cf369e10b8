//! The header and the footer. They are on every screen and at every size.
//!
//! On a narrow terminal, the header omits the least important facts, then shortens words. Leader, term
//! and commit index always stay.

use common::types::{Grant, Severity};
use ratatui::{
    buffer::Buffer,
    layout::Rect,
    style::Style,
    text::{Line, Span},
};

use super::{
    Shared,
    monitor::{Survey, label},
    screens::Screen,
    text::{counted, cut, escape, rounded, span},
    theme, trouble,
    widgets::put,
};

/// The minimum width for whole words.
const WORDS: u16 = 100;

/// A part of the header.
struct HeaderPart {
    long: String,
    short: String,
    style: Style,
    /// Facts with a higher number are left out first. 0 stays.
    spare: u8,
}

fn fact(spare: u8, style: Style, long: impl Into<String>, short: impl Into<String>) -> HeaderPart {
    HeaderPart {
        long: long.into(),
        short: short.into(),
        style,
        spare,
    }
}

/// Draws the state of the cluster.
pub(super) fn cluster(buffer: &mut Buffer, row: Rect, shared: &Shared) {
    let facts = facts(shared);
    let state = state(shared);
    let levels = [(true, 9), (true, 8), (true, 7)]
        .into_iter()
        .filter(|_| row.width >= WORDS);
    let levels = levels.chain((0..7).rev().map(|spare| (false, spare)));
    let mut line = Line::default();
    for (long, spare) in levels {
        line = joined(&facts, long, spare);
        let taken = line.width() + state.iter().map(Span::width).sum::<usize>() + 3;
        if let Some(missing) = usize::from(row.width).checked_sub(taken) {
            let fill = if long { "─" } else { " " }.repeat(missing);
            line.push_span(Span::styled(format!(" {fill} "), theme::DIM));
            line.extend(state);
            break;
        }
    }
    put(buffer, row, 0, line);
}

fn joined(facts: &[HeaderPart], long: bool, spare: u8) -> Line<'static> {
    let between = if long { " ── " } else { "  " };
    let mut line = Line::raw(" ");
    for fact in facts.iter().filter(|fact| fact.spare <= spare) {
        let text = if long { &fact.long } else { &fact.short };
        if text.is_empty() {
            continue;
        }
        if line.spans.len() > 1 {
            line.push_span(Span::styled(between, theme::DIM));
        }
        line.push_span(Span::styled(text.clone(), fact.style));
    }
    line
}

/// Returns the parts of the header, from left to right.
fn facts(shared: &Shared) -> Vec<HeaderPart> {
    let monitor = &shared.monitor;
    let name = escape(shared.cluster_name());
    let mut facts = vec![fact(1, theme::BOLD, cut(&name, 32), cut(&name, 21))];
    if let Some(access) = restriction(shared) {
        facts.extend(access);
        return facts;
    }

    // Before the first reply, only the endpoints are known. Omit the name of the cluster if it repeats one of them.
    let silent = monitor.silent.is_some();
    let Some(survey) = &monitor.survey else {
        let endpoints = monitor.endpoints.join(", ");
        let words = if silent {
            "no member replies at"
        } else {
            "connecting to"
        };
        let text = format!("{words} {endpoints}");
        facts.retain(|_| !monitor.endpoints.contains(&name));
        facts.push(fact(0, theme::PLAIN, &*text, &*text));
        return facts;
    };

    let cluster = survey.cluster_id.get(..8).unwrap_or("forming");
    facts.push(fact(9, theme::DIM, cluster, ""));
    if silent {
        facts.push(fact(0, theme::BAD, "no member replies", "no reply"));
    } else {
        let members = survey.membership().count();
        let up = survey.membership().filter(|seen| seen.is_up()).count();
        let text = format!("{up} of {members} up");
        facts.push(fact(8, theme::warn_if(up < members), text, ""));
    }

    // While no member replies, the term and the commit index are old, so dim them.
    let old = |style| if silent { theme::DIM } else { style };
    facts.push(leader(shared, survey));
    let mut index = |name: &str, index: u64| {
        let text = format!("{name} {index}");
        facts.push(fact(0, old(theme::PLAIN), &*text, &*text));
    };
    // During an election, the part for the leader already has the term.
    if monitor.electing.is_none() {
        index("term", survey.term);
    }
    index("commit", survey.commit);

    // Show the health of the cluster only while it is current.
    if !silent {
        let (up, voters) = (survey.voters_up, survey.voters);
        let style = match survey.has_quorum() {
            true => theme::warn_if(survey.counts().acknowledging < voters),
            false => theme::BAD,
        };
        let text = format!("quorum {up}/{voters}");
        facts.push(fact(3, style, &*text, &*text));
        facts.extend(problems(shared, survey));
        let upgrade = survey.upgrade();
        if upgrade.is_in_progress() {
            let long = format!("upgrading, level {} of {}", upgrade.level, upgrade.target);
            facts.push(fact(4, theme::WARNING, long, "upgrading"));
        }
    }

    facts
}

/// Returns the user in place of the state of the members, if it may not see them.
fn restriction(shared: &Shared) -> Option<Vec<HeaderPart>> {
    let rights = &shared.rights;
    if rights.rejection().is_some() {
        let text = "the token is not accepted";
        return Some(vec![fact(0, theme::BAD, text, text)]);
    }
    let (user, grants) = rights.user().filter(|_| rights.lacks(&Grant::Monitor))?;
    let (user, grants) = (format!("user {user}"), escape(grants));
    Some(vec![
        fact(0, theme::PLAIN, &*user, &*user),
        fact(2, theme::DIM, cut(&grants, 48), cut(&grants, 32)),
    ])
}

/// Returns the leader, or how long there has been none.
fn leader(shared: &Shared, survey: &Survey) -> HeaderPart {
    let monitor = &shared.monitor;

    // The members may still have a leader, if only this machine is cut off.
    if monitor.silent.is_some() {
        return fact(0, theme::DIM, "leader — unknown", "leader ?");
    }

    if let Some(since) = monitor.electing {
        let statuses = survey.members.iter().filter_map(|seen| seen.status());
        let term = statuses
            .map(|status| status.term)
            .max()
            .unwrap_or(survey.term);
        let time = span(monitor.since(since));
        let long = format!("leader — electing, term {term}, {time}");
        let short = format!("electing {time}  term {term}");
        return fact(0, theme::WARNING, long, short);
    }
    match &survey.leader {
        // It still calls itself the leader, but writes fail.
        Some(_) if !survey.has_quorum() => {
            fact(0, theme::BAD, "leader — none, no quorum", "no quorum")
        }
        Some(leader) => {
            let name = label(leader);
            let long = format!("leader ★ {}", monitor.shorten(name, 24));
            let short = format!("★ {}", monitor.shorten(name, 12));
            fact(0, theme::LEADER, long, short)
        }
        None => fact(0, theme::BAD, "leader — none", "no leader"),
    }
}

/// Returns how many problems there are. An election is shown separately.
fn problems(shared: &Shared, survey: &Survey) -> Option<HeaderPart> {
    let count = survey.problems().count();
    let style = match survey.worst() {
        Severity::Outage => theme::BAD,
        _ => theme::WARNING,
    };
    let text = format!("! {}", counted(count as u64, "problem"));
    let shown = count > 0 && shared.monitor.electing.is_none();
    shown.then(|| fact(2, style, &*text, &*text))
}

/// Returns the age of the data and the modes that are on.
fn state(shared: &Shared) -> Vec<Span<'static>> {
    let monitor = &shared.monitor;
    let mut parts = Vec::new();
    if shared.settings.read_only {
        parts.push(Span::styled("read-only  ", theme::DIM));
    }
    let age_of = |at| rounded(monitor.since(at));
    if let Some(frozen) = &shared.frozen {
        let text = format!("frozen {}", age_of(frozen.now));
        parts.push(Span::styled(text, theme::LEADER));
    } else if let Some(heard) = monitor.heard {
        let live = monitor.silent.is_none() && monitor.since(heard).as_secs() == 0;
        parts.push(if shared.is_replaced() {
            Span::styled("replaced", theme::BAD)
        } else if live && trouble::is_outage(shared) {
            Span::styled("outage", theme::BAD)
        } else if live {
            Span::styled("live", theme::GOOD)
        } else {
            Span::styled(format!("{} old", age_of(heard)), theme::WARNING)
        });
    }
    parts
}

/// Draws the names of the screens. Returns where they are.
pub(super) fn tabs(buffer: &mut Buffer, row: Rect, current: Screen) -> Vec<(Rect, Screen)> {
    // If the names do not all fit, only the current screen keeps its name. The others show their number.
    let label = |screen: Screen, named: bool| match named || screen == current {
        true => format!(" {} {} ", screen as u8 + 1, <&str>::from(screen)),
        false => format!(" {} ", screen as u8 + 1),
    };
    let wide = |named: bool| -> usize {
        let labels = Screen::ALL.iter().map(|it| label(*it, named));
        labels.map(|label| label.len() + 1).sum()
    };
    let named = wide(true) <= usize::from(row.width);

    let mut rest = row;
    let mut tabs = Vec::new();
    for &screen in Screen::ALL {
        let label = label(screen, named);
        let cells = u16::try_from(label.len()).unwrap_or(0).min(rest.width);
        let place = Rect {
            width: cells,
            ..rest
        };
        let style = match screen == current {
            true => theme::SELECTED.patch(theme::BOLD),
            false => theme::PLAIN,
        };
        put(buffer, place, 0, Span::styled(label, style));
        tabs.push((place, screen));

        let taken = (cells + 1).min(rest.width);
        (rest.x, rest.width) = (rest.x + taken, rest.width - taken);
    }

    if rest.width > 8 {
        let help = format!("{:>1$}", "? help", usize::from(rest.width) - 1);
        put(buffer, rest, 0, Span::styled(help, theme::DIM));
    }

    tabs
}

/// Draws the most useful keys that fit. If `q` quits, that is always there.
pub(super) fn footer(buffer: &mut Buffer, row: Rect, keys: &[(&str, &str)], quits: bool) {
    let width = usize::from(row.width);
    let wide = |(key, word): &(&str, &str)| key.chars().count() + word.len() + 1;
    let mut line = Line::raw(" ");
    let add = |line: &mut Line, (key, word): (&str, &str)| {
        line.push_span(Span::styled(key.to_owned(), theme::BOLD));
        line.push_span(Span::styled(format!(" {word}"), theme::DIM));
    };
    let quit = ("q", "quit");
    let reserved = if quits { 3 + wide(&quit) } else { 0 };
    for key in keys {
        if line.width() + wide(key) + reserved + 1 > width {
            break;
        }
        add(&mut line, *key);
        line.push_span(Span::raw("   "));
    }
    if quits {
        let missing = width.saturating_sub(line.width() + wide(&quit) + 1);
        line.push_span(Span::raw(" ".repeat(missing)));
        add(&mut line, quit);
    } else {
        line.spans.pop();
    }
    put(buffer, row, 0, line);
}
