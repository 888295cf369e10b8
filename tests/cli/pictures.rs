//! Screenshots for the manual, taken from a cluster under load. `make screenshots` updates them. A test
//! detects outdated ones.

use std::{cell::RefCell, fs, path::PathBuf, time::Duration};

use common::types::{Get, Lifetime, Put};
use tokio::task::JoinSet;

use super::{
    animation,
    tui::{answer, quit},
};
use crate::harness::cluster::{Cluster, FAST_ELECTIONS, Kind, Screen, wait_at_most};

/// Columns and lines of a screenshot.
const SIZE: (u16, u16) = (112, 32);

/// Duration of the load before the first screenshot, so that the charts have data.
const WARM_UP: Duration = Duration::from_secs(55);

/// The duration of a frame of the animation.
const STEP: Duration = Duration::from_millis(750);

/// Tests run in the directory of their package.
fn path(name: &str) -> PathBuf {
    PathBuf::from("../docs/pictures").join(format!("{name}.svg"))
}

fn term() -> anstyle_svg::Term {
    anstyle_svg::Term::new()
        .bg_color(color(24, 28, 34))
        .fg_color(color(208, 214, 222))
}

/// Returns a whole frame. It arrives in parts, so this waits until the screen rests.
fn capture(screen: &Screen) -> String {
    let last = RefCell::new(String::new());
    screen.wait("a whole frame", |screen| {
        last.replace(screen.colored()) == *last.borrow()
    });
    last.into_inner()
}

fn save(name: &str, screen: &Screen) {
    let svg = term().render_svg(&capture(screen));
    fs::create_dir_all(path(name).parent().expect("directory")).expect("directory");
    fs::write(path(name), svg).expect("picture");
}

fn color(red: u8, green: u8, blue: u8) -> anstyle::Color {
    anstyle::Color::Rgb(anstyle::RgbColor(red, green, blue))
}

fn kind() -> Kind<'static> {
    Kind {
        size: SIZE,
        variables: &[],
    }
}

/// Creates, changes and deletes web sessions.
async fn load(cluster: &Cluster) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    for writer in 0..4_u32 {
        let client = cluster.client().await;
        tasks.spawn(async move {
            for number in 0_u32.. {
                let user = 1000 + (number * 37 + writer * 11) % 400;
                let value = format!(
                    r#"{{"uid":{user},"cart":["978159327{:04}"],"csrf":"{:08x}","visits":{number}}}"#,
                    user * 7 % 10_000,
                    user.wrapping_mul(2_654_435_761)
                );
                let mut put = Put::new("sessions", format!("user:{user}"), value);
                put.lifetime = Lifetime::Ttl(Duration::from_secs(1800));
                // The leader is killed for one of the screenshots.
                let _ = client.write(put).await;
                let request = Get::new("sessions", format!("user:{}", 1000 + number % 400));
                let _ = client.read(request, common::types::Consistency::Linearizable).await;
                let pause = 4 + (number / 200) % 5 * 3;
                tokio::time::sleep(Duration::from_millis(pause.into())).await;
            }
        });
    }
    tasks
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "writes into the checkout: run `make screenshots`"]
async fn draw() {
    let mut cluster = Cluster::start(&FAST_ELECTIONS).await;
    let load = load(&cluster).await;
    let client = cluster.client().await;
    for (key, value) in [("checkout/timeout", "30s"), ("features/search", "on")] {
        let put = Put::new("config", key, value);
        client.write(put).await.expect("put");
    }
    let mut kind = kind();
    let color = [("COLORTERM", std::ffi::OsStr::new("truecolor"))];
    kind.variables = &color;
    let mut screen = Screen::open(&cluster.endpoints(), &[], &kind);
    screen.expect("3 of 3 up");
    tokio::time::sleep(WARM_UP).await;
    save("overview", &screen);

    screen.press(":ns sessions\r");
    screen.expect("uid");
    screen.press("jjjj");
    tokio::time::sleep(Duration::from_secs(2)).await;
    save("browser", &screen);

    screen.press("h");
    screen.expect(r#"+   "visits""#);
    save("history", &screen);

    screen.press("1");
    let leader = cluster.leader().await;
    cluster.member(leader).kill();
    screen.expect("process ended");
    wait_at_most(Duration::from_secs(20), "some seconds pass", async || {
        screen.text().contains("down 4s").then_some(())
    })
    .await;
    save("failover", &screen);
    drop(load);
    screen.press("q");
    screen.finish();
}

/// The keys of the animation.
const SETTINGS: [(&str, &str); 10] = [
    (
        "checkout",
        r#"{"currency":"EUR","retries":3,"timeout":"30s","methods":["card","invoice"]}"#,
    ),
    ("database-host", "db1.internal"),
    ("database-pool", "32"),
    ("features/gift-cards", "off"),
    ("features/search", "on"),
    ("greeting", "Free shipping until Sunday"),
    ("orders-today", "1200"),
    ("services/api/1", "10.0.0.17:8080"),
    ("services/api/2", "10.0.0.18:8080"),
    ("visitors", "310"),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "writes into the checkout: run `make screenshots`"]
async fn animate() {
    let mut cluster = Cluster::start(&FAST_ELECTIONS).await;
    let _load = load(&cluster).await;
    let client = cluster.client().await;
    let put = async |key: &'static str, value: String| {
        client
            .write(Put::new("shop", key, value))
            .await
            .expect("put");
    };
    for (key, value) in SETTINGS {
        put(key, value.to_owned()).await;
    }
    let variables = &[("COLORTERM", "truecolor".as_ref())];
    let mut screen = Screen::open(
        &cluster.endpoints(),
        &[],
        &Kind {
            size: (SIZE.0, 24),
            variables,
        },
    );
    tokio::time::sleep(WARM_UP).await;
    let mut frames = Vec::new();
    let mut record = async |screen: &Screen, count: usize, caption: &str| {
        for _ in 0..count {
            tokio::time::sleep(STEP).await;
            let (frame, width) = (capture(screen), usize::from(SIZE.0));
            frames.push(format!("{frame}\n\x1b[1m{caption:^width$}\x1b[0m\n"));
        }
    };

    screen.press(":ns shop\r");
    screen.expect("currency");
    for step in 1..=6 {
        put("orders-today", (1200 + 3 * step).to_string()).await;
        put("visitors", (310 + step * 17 % 23).to_string()).await;
        record(&screen, 1, "Keys change as you watch.").await;
    }

    screen.press("1");
    record(&screen, 3, "The leader is about to be killed.").await;
    let leader = cluster.leader().await;
    cluster.member(leader).kill();
    screen.expect("process ended");
    record(&screen, 5, "Another member leads, and writes continue.").await;

    screen.press("5");
    record(&screen, 2, "A script deletes all keys by mistake.").await;
    let raftctl = cluster.raftctl(cluster.leader().await);
    let keys = SETTINGS.map(|(key, _)| key);
    assert_eq!(raftctl.run(&[&["del", "shop"], &keys[..]].concat()).code, 0);
    record(&screen, 2, "A script deletes all keys by mistake.").await;
    screen.press("D");
    record(&screen, 3, "D lists the deleted keys.").await;
    screen.press("U");
    screen.expect("Restores 10 keys.");
    record(&screen, 4, "U undoes the delete.").await;
    answer(&mut screen, "\t\r");
    screen.press("5");
    screen.expect("db1.internal");
    record(&screen, 4, "All keys are back.").await;
    fs::write(path("dashboard"), animation::render(&term(), &frames, STEP)).expect("picture");
    quit(screen);
}

/// Returns the text of a screenshot by line.
fn words(svg: &str) -> Vec<String> {
    let lines = svg.lines().filter(|line| line.contains("<tspan"));
    lines
        .map(|line| {
            let mut text = String::new();
            let mut inside = false;
            for character in line.chars() {
                match character {
                    '<' => inside = true,
                    '>' => inside = false,
                    other if !inside => text.push(other),
                    _ => {}
                }
            }
            text.split_whitespace().collect::<Vec<_>>().join(" ")
        })
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn screenshots_are_up_to_date() {
    let cluster = Cluster::start(&[]).await;
    let client = cluster.client().await;
    let put = Put::new("sessions", "user:1", r#"{"uid":1}"#);
    client.write(put).await.expect("put");
    let mut screen = Screen::open(&cluster.endpoints(), &[], &kind());
    screen.expect("3 of 3 up");
    for (name, keys, seen, marks) in [
        (
            "overview",
            "1",
            "Events",
            &["1 Overview", "role", "q quit"][..],
        ),
        (
            "browser",
            ":ns sessions\r",
            "uid",
            &["1 Overview", "q quit"][..],
        ),
        ("history", "h", "following", &["1 Overview", "q quit"][..]),
        (
            "failover",
            "1",
            "Events",
            &["1 Overview", "role", "q quit"][..],
        ),
    ] {
        screen.press(keys);
        screen.expect(seen);
        let svg = fs::read_to_string(path(name)).expect("picture: run `make screenshots`");
        let drawn = words(&svg);
        for mark in marks {
            let what = format!(
                "{name}.svg has the line with {mark:?}. If it is outdated, run `make screenshots`. \
                 It has\n{drawn:#?}"
            );
            // A frame arrives in parts, so the last lines may still be those of the previous one.
            screen.wait(&what, |screen| {
                let shown = screen.text();
                shown
                    .lines()
                    .map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "))
                    .find(|line| line.contains(mark))
                    .is_some_and(|line| drawn.contains(&line))
            });
        }
    }
    screen.press("q");
    screen.finish();
}
