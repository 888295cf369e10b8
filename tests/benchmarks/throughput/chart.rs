//! Draws the results as bars. Each load has its own scale.

use super::{Load, Row};

const COLORS: [&str; 7] = [
    "#8c8c8c", "#e69f00", "#0072b2", "#56b4e9", "#009e73", "#7fcfb9", "#cc79a7",
];

/// The left edge of the bars, and the length of the longest one.
const LEFT: f64 = 130.0;
const LONGEST: f64 = 430.0;

/// The distance between two lines.
const LINE: usize = 20;

/// The lines below the bars. The picture may be shown without its page.
const CAPTION: [&str; 2] = [
    "Ratios are to the floor. The floor, redis and resp share a client. The other rows use each product's",
    "own protocol, so they also compare protocols and clients.",
];

/// Returns an SVG document.
pub(super) fn draw(groups: &[(Load, Vec<Row>)]) -> String {
    let (mut body, mut y) = (String::new(), 0);
    for (load, rows) in groups {
        let (clients, connections) = (load.clients, load.connections);
        y += LINE + LINE / 2;
        body += &format!(
            "<text x='10' y='{y}' font-weight='bold'>{}; clients: {clients}, connections: {connections}</text>\n",
            load.operation()
        );
        let most = rows.iter().map(|row| row.per_second).fold(0.0, f64::max);
        for (row, color) in rows.iter().zip(COLORS.iter().cycle()) {
            y += LINE;
            let width = LONGEST * row.per_second / most;
            body += &format!(
                "<text x='{}' y='{y}' text-anchor='end'>{}</text>\
                 <rect x='{LEFT}' y='{}' width='{width:.0}' height='15' fill='{color}'/>\
                 <text x='{:.0}' y='{y}'>{:.1}k/s, {:.2}\u{d7}</text>\n",
                LEFT - 8.0,
                row.subject,
                y - 12,
                LEFT + width + 8.0,
                row.per_second / 1000.0,
                row.ratio,
            );
        }
    }
    y += LINE / 2;
    for line in CAPTION {
        y += LINE;
        body += &format!("<text x='10' y='{y}'>{line}</text>\n");
    }
    format!(
        "<svg xmlns='http://www.w3.org/2000/svg' width='700' height='{}' font-family='sans-serif' font-size='13'>\n\
         <rect width='100%' height='100%' fill='white'/>\n{body}</svg>\n",
        y + LINE
    )
}
