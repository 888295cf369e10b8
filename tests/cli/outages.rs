//! The dashboard during an outage, with and without the grant `monitor`.

use super::tui::quit;
use crate::{
    harness::cluster::{Kind, Screen},
    security::closed::{local, start},
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_user_sees_what_fails_until_it_works_again() {
    let mut cluster = start(3, &[]).await;
    let leader = cluster.leader().await;
    let users = [("ops", "monitor"), ("shop", "read:shop")];
    let tokens =
        users.map(|(user, grant)| local(&cluster, leader, &["user", "add", user, grant]).text());
    cluster.settled().await;
    let mut screens = tokens.map(|token| {
        let variables = &[("RAFTCTL_TOKEN", token.trim().as_ref())];
        Screen::open(
            &cluster.endpoints(),
            &[],
            &Kind {
                size: (80, 24),
                variables,
            },
        )
    });
    screens[0].expect("quorum 3/3");
    screens[1].expect("user shop");

    cluster.member(1).kill();
    cluster.member(2).kill();
    for (screen, remedy) in screens
        .iter_mut()
        .zip(["start n2, n3 again", "tell an operator"])
    {
        screen.expect("Writes and consistent reads fail");
        screen.press("!");
        screen.expect(remedy);
    }
    cluster.member(0).kill();
    for screen in &screens {
        screen.expect("All requests fail");
    }
    for index in 0..3 {
        cluster.member(index).start();
    }
    for screen in screens {
        screen.wait("the banner is gone", |screen| {
            !screen.text().contains(" fail: ")
        });
        quit(screen);
    }
}
