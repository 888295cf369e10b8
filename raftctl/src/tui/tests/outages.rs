//! The banner, the list of problems, and the warning signs on the overview.

use common::types::{Disk, MemberDetails, Problem, ProblemCode};

use super::*;
use crate::tui::{
    monitor::Monitor,
    screens::{View, tables::problems},
};

fn open_problems(it: &mut Tester) {
    it.press("!");
    it.reply(|it, id| {
        let listing = trouble::findings(&it.shared)
            .iter()
            .map(problems::item)
            .collect();
        it.tables.on_load(id, Ok(listing), it.shared.monitor.now);
    });
}

fn has_banner(it: &mut Tester) -> bool {
    it.dashboard.shared.settings.colors = Colors::Sixteen;
    let frame = it.frame(SIZES[1]);
    (0..80).all(|x| frame[(x, 2)].bg == Color::Red)
}

fn candidate(id: u64) -> MemberStatus {
    let cluster_id = statuses().remove(0).cluster_id;
    MemberStatus {
        cluster_id,
        ..cluster::tests::status(id, Role::Candidate, None)
    }
}

#[test]
fn every_screen_has_a_banner_without_a_majority() {
    test(|it| {
        it.work();
        it.poll(vec![candidate(1)], &[2, 3]);
        for key in "123456".chars() {
            it.press(&key.to_string());
            assert!(has_banner(it));
            it.shows("Writes and consistent reads fail: 1 of 3 voters up, 2 needed");
        }
        open_problems(it);
        it.snapshot("problems");
        it.press("G");
        assert!(it.text((40, 10)).contains("n3 unreachable"));
        it.press("<Enter>");
        it.shows("▌✗ n3");
        it.poll(statuses(), &[]);
        assert!(!has_banner(it));
    });
}

#[test]
fn nothing_is_live_during_an_outage_and_no_latency_is_zero() {
    test(|it| {
        it.work();
        it.browse(entries(1039..1050), b"v");
        for _ in 0..3 {
            it.wait(1000);
            it.poll(vec![candidate(1)], &[2, 3]);
        }
        it.shows("may be old");
        assert!(!it.text(SIZES[0]).contains("live"));
        it.press("1");
        let frame = it.text((160, 48));
        let title = frame.lines().find(|it| it.contains("Put latency")).unwrap();
        assert!(title.ends_with(" - ┐"), "{frame}");
    });
}

#[test]
fn only_a_long_election_gets_a_banner() {
    test(|it| {
        it.work();
        it.poll(vec![candidate(1), candidate(3)], &[2]);
        assert!(!has_banner(it));
        it.wait(2000);
        it.shows("reads fail: no leader");
        it.poll(after_failover(), &[2]);
        assert!(!has_banner(it));
        open_problems(it);
        it.shows("`raftctl members invite --replace n2`");
    });
}

#[test]
fn the_last_member_to_stop_is_shown_as_down() {
    test(|it| {
        it.work();
        it.poll(Vec::new(), &[1, 3]);
        it.poll(Vec::new(), &[2]);
        for row in ["✗ n1", "✗ n2", "✗ n3"] {
            it.shows(row);
        }
        it.shows("leader — unknown");

        // The filter does not match the roles that they had before.
        let (members, shared) = (&mut it.dashboard.members, &it.dashboard.shared);
        for (filter, count) in [("down", 3), ("leader", 0), ("", 3)] {
            members.set_filter(filter);
            assert_eq!(members.rows(shared).len(), count, "{filter}");
        }

        it.poll(statuses(), &[]);
        assert!(!it.text(SIZES[0]).contains('✗'));
    });
}

#[test]
fn an_empty_node_at_the_only_endpoint_does_not_erase_the_cluster() {
    test(|it| {
        let address = |id: u64| cluster::tests::member(id).client_address;
        it.dashboard.shared.monitor = Monitor::new(vec![address(1)], false);
        it.work();

        // n1 returns without its data, and the others stop. All three are still polled.
        it.poll(vec![cluster::tests::empty_node(1)], &[2, 3]);
        it.shows("Writes and consistent reads fail: 0 of 3 voters up, 2 needed");
        let routes = it.dashboard.shared.monitor.routes();
        let polled = Vec::from_iter(routes.iter().map(|route| route.address().to_owned()));
        assert_eq!(polled, [1, 2, 3].map(address));

        // The outage ends when n2 and n3 return, and it does not matter whether n1 runs.
        it.poll(statuses().split_off(1), &[]);
        assert!(!has_banner(it));
        it.poll(Vec::new(), &[1]);
        assert!(!has_banner(it));
    });
}

/// Returns the status of n1 after it has started empty, as a cluster by itself.
fn stray() -> MemberStatus {
    MemberStatus {
        cluster_id: "decade".to_owned(),
        members: vec![cluster::tests::member(1)],
        ..cluster::tests::status(1, Role::Leader, Some(1))
    }
}

#[test]
fn the_cluster_of_the_client_is_shown_whenever_one_of_its_members_replies() {
    test(|it| {
        let endpoint = cluster::tests::member(1).client_address;
        it.dashboard.shared.monitor = Monitor::new(vec![endpoint], false);
        it.work();
        let own = statuses().remove(0).cluster_id;
        let survey = |it: &Tester| it.dashboard.shared.monitor.survey.clone().unwrap();

        // n1 returns as another cluster. Its status does not count as that of the member.
        it.poll(Vec::new(), &[1]);
        it.poll(vec![stray()], &[]);
        let answer = survey(it).member(1).unwrap().answer.clone();
        assert!(matches!(answer, Err(cluster::NoReport::Stranger)));
        let last = it.dashboard.shared.monitor.probe(1).unwrap();
        assert_eq!(last.status.as_ref().unwrap().cluster_id, own);

        // n2 and n3 stop, so only the other cluster replies.
        for _ in 0..7 {
            it.wait(1000);
            it.poll(Vec::new(), &[2, 3]);
            it.poll(vec![stray()], &[]);
            assert_eq!(survey(it).cluster_id, "decade");
            assert!(it.dashboard.shared.is_replaced());
        }

        // n2 and n3 return, while the other cluster still replies. One member is enough.
        for status in statuses().split_off(1) {
            it.poll(vec![status, stray()], &[]);
            assert_eq!(survey(it).cluster_id, own);
            assert!(!it.dashboard.shared.is_replaced());
        }
        assert_eq!(survey(it).voters_up, 2);
    });
}

#[test]
fn a_restored_cluster_becomes_that_of_the_client() {
    test(|it| {
        it.work();
        let parent = u128::from_str_radix(&statuses()[0].cluster_id, 16).unwrap();
        let id = format!(
            "{:032x}",
            common::protocol::Descent::descendant(parent, 1000)
        );
        let restored = MemberStatus {
            cluster_id: id.clone(),
            ..stray()
        };

        it.poll(Vec::new(), &[1, 2, 3]);
        it.poll(vec![restored], &[]);
        let monitor = &it.dashboard.shared.monitor;
        assert_eq!(monitor.survey.as_ref().unwrap().cluster_id, id);
        assert!(!monitor.is_replaced());
    });
}

#[test]
fn the_former_cluster_is_found_again_after_a_stray_one_has_stopped() {
    test(|it| {
        let endpoint = cluster::tests::member(1).client_address;
        it.dashboard.shared.monitor = Monitor::new(vec![endpoint], false);
        it.work();

        // All members stop, and n1 starts empty as a cluster by itself.
        it.poll(Vec::new(), &[1, 2, 3]);
        assert!(!it.dashboard.shared.monitor.is_replaced());
        it.poll(vec![stray()], &[]);
        assert!(it.dashboard.shared.monitor.is_replaced());
        assert_eq!(it.dashboard.shared.monitor.routes().len(), 3);

        // The operator stops n1, starts it again to wait for a cluster, and starts the real members.
        it.poll(Vec::new(), &[1]);
        assert_eq!(it.dashboard.shared.monitor.routes().len(), 3);
        it.poll(vec![cluster::tests::empty_node(1)], &[]);
        assert_eq!(it.dashboard.shared.monitor.routes().len(), 3);
        it.poll(statuses().split_off(1), &[]);
        assert!(!has_banner(it));
    });
}

fn other_cluster(address: &str, first: &str) -> Error {
    Error::OtherCluster {
        address: address.to_owned(),
        cluster: "decade".to_owned(),
        first: first.to_owned(),
        first_cluster: "c0ffee".to_owned(),
    }
}

#[test]
fn an_address_with_another_cluster_is_not_compared_with_itself() {
    let text = |first| crate::output::Failure::Api(other_cluster("a:1", first)).in_full();

    let same = text("a:1");
    assert!(same.contains("a:1 now serves another cluster"), "{same}");
    assert!(same.contains("the dashboard again"), "{same}");

    let different = text("b:1");
    assert!(different.contains("but b:1 to cluster"), "{different}");
    assert!(different.contains("only the endpoints"), "{different}");
    assert!(different.contains("the dashboard again"), "{different}");
}

#[test]
fn nothing_is_live_while_the_client_refuses_the_cluster() {
    test(|it| {
        it.work();
        it.browse(entries(1039..1050), b"v");
        it.poll(statuses(), &[]);

        it.poll(Vec::new(), &[1, 2, 3]);
        it.poll(vec![stray()], &[]);
        it.shows("Requests of this dashboard fail: another cluster");
        it.shows("may be old");
        assert!(!it.text(SIZES[0]).contains("live"));
        let finding = trouble::findings(&it.dashboard.shared).remove(0);
        assert!(finding.problem.remedy.unwrap().contains("dashboard again"));

        // The first cluster returns.
        it.poll(statuses(), &[]);
        it.shows("live");
        assert!(!has_banner(it));
    });
}

#[test]
fn the_first_screen_says_how_to_start_a_member() {
    test(|it| {
        it.poll(Vec::new(), &[1, 2, 3]);
        it.shows("All requests fail: no member replies");
        it.shows("`systemctl start raftnoded`");
    });
}

#[test]
fn the_overview_shows_what_is_full_and_tells_long_names_apart() {
    test(|it| {
        it.work();
        it.dashboard.namespaces.on_list(Ok(namespaces()));
        let mut all = statuses();
        for status in &mut all {
            for member in &mut status.members {
                member.name = format!("raftnode-production-{}.eu-west.example", member.id);
            }
            status.disk = Some(Disk {
                total: 100 << 30,
                free: 58 << 30,
            });
            let mut details = MemberDetails::default();
            (details.memory_bytes, details.max_memory_bytes) = (1 << 30, 1 << 30);
            if status.id == 2 {
                details.problems =
                    vec![Problem::new(ProblemCode::MemoryFull, "its memory is full")];
            }
            it.dashboard
                .shared
                .monitor
                .set_details(&status.client_address, details);
        }
        all[1].read_only = Some("its memory is full".to_owned());
        it.poll(all, &[]);
        it.shows("Writes that add data fail: its memory is full");
        compare(
            "overview_full",
            &[(160, 48), (80, 24)].map(|size| it.text(size)).join("\n"),
        );
    });
}

#[test]
fn the_selected_row_has_one_color() {
    test(|it| {
        it.work();
        it.press("j");
        it.dashboard.shared.settings.colors = Colors::Sixteen;
        let frame = it.frame(SIZES[1]);
        for cell in (1..79).map(|x| &frame[(x, 5)]) {
            assert_eq!(
                (cell.fg, cell.modifier - Modifier::BOLD),
                (Color::Reset, Modifier::REVERSED)
            );
        }
    });
}

#[test]
fn the_footer_offers_q_only_where_it_quits() {
    test(|it| {
        it.work();
        for keys in ["a", ":", "/", "?"] {
            it.shows("q quit");
            it.press(keys);
            assert!(!it.text(SIZES[1]).ends_with("q quit\n"), "{keys}");
            it.press("<Esc>");
        }
    });
}

#[test]
fn the_details_of_a_member_and_the_elections_fill_the_screen() {
    test(|it| {
        it.work();
        for (screen, table) in [("2", "┌ Members"), ("3", "┌ Log ─")] {
            it.press(screen);
            it.shows(table);
            it.press("z");
            assert!(!it.text(SIZES[0]).contains(table));
            it.press("z");
            it.shows(table);
        }
    });
}

#[test]
fn the_cluster_is_not_named_after_a_dead_member() {
    test(|it| {
        let address = |id| cluster::tests::member(id).client_address;
        let header = |it: &mut Tester| it.text(SIZES[0]).lines().next().unwrap().to_owned();
        it.dashboard.shared.settings.cluster = address(2);
        it.work();
        assert!(header(it).contains(&address(2)));

        it.poll(after_failover(), &[2]);
        assert!(header(it).contains(&address(1)), "{}", header(it));
        it.press("T");
        it.shows(&format!("In cluster {}.", address(1)));
    });
}
