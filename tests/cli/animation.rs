//! Combines screenshots into one animated SVG. It uses only CSS, because an `img` element runs no scripts.
//!
//! Each distinct line is stored once, and is visible during the frames that have it.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// The start of a line in the output of `anstyle_svg`.
const LINE: &str = "<tspan x=";

/// Returns a loop of frames, which are texts with escape sequences. Without animations, it shows the first one.
pub(super) fn render(term: &anstyle_svg::Term, frames: &[String], step: Duration) -> String {
    let pictures: Vec<String> = frames.iter().map(|it| term.render_svg(it)).collect();
    let mut lines: BTreeMap<&str, BTreeSet<usize>> = BTreeMap::new();
    for (frame, picture) in pictures.iter().enumerate() {
        for line in between(picture, "<text", "</text>").split(LINE).skip(1) {
            lines.entry(line.trim_end()).or_default().insert(frame);
        }
    }
    // Backgrounds are lines, too. They must be drawn first.
    let mut layers: BTreeMap<_, String> = BTreeMap::new();
    for (line, shown) in lines {
        let is_text = !line.contains(r#"class="bg-"#);
        layers
            .entry((is_text, shown))
            .or_default()
            .extend([LINE, line]);
    }
    let mut style = between(&term.render_svg(&frames.concat()), "<style>", "</style>").to_owned();
    let seconds = step.as_secs_f64() * frames.len() as f64;
    style += &format!("text {{ animation: {seconds}s step-end infinite }}\n");
    style += "@media (prefers-reduced-motion) { text { animation-play-state: paused } }\n";
    let mut body = String::new();
    for (id, ((_, shown), lines)) in layers.iter().enumerate() {
        let opacity = |frame: usize| u8::from(shown.contains(&frame));
        style += &format!("#l{id}{{animation-name:l{id}}}@keyframes l{id}{{");
        for frame in (0..frames.len()).filter(|at| *at == 0 || opacity(*at) != opacity(at - 1)) {
            let percent = 100.0 * frame as f64 / frames.len() as f64;
            style += &format!("{percent:.1}%{{opacity:{}}}", opacity(frame));
        }
        style += "}\n";
        let first = opacity(0);
        body += &format!(
            r#"<text id="l{id}" opacity="{first}" xml:space="preserve" class="fg">{lines}</text>"#
        );
    }
    let size = between(&pictures[0], "<svg", ">");
    let background = between(&pictures[0], "</style>", "<text");
    format!("<svg{size}>\n<style>{style}</style>{background}{body}\n</svg>\n")
}

fn between<'a>(text: &'a str, start: &str, end: &str) -> &'a str {
    let (_, rest) = text.split_once(start).expect(start);
    rest.split_once(end).expect(end).0
}

#[test]
fn a_line_is_stored_once_and_shown_during_its_frames() {
    let frames = ["one", "two", "one", "one"].map(|it| format!("title\n{it}\n"));
    let svg = render(&anstyle_svg::Term::new(), &frames, Duration::from_secs(1));
    for part in [
        ">title<",
        ">one<",
        ">two<",
        "{0.0%{opacity:0}25.0%{opacity:1}50.0%{opacity:0}}",
    ] {
        assert_eq!(svg.matches(part).count(), 1, "{part} in {svg}");
    }
}
