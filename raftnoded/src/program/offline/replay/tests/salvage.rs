//! A salvage continues where a replay must stop.

use super::*;
use crate::program::offline::{Wanted, salvage_schedule};

/// Returns the numbers of the salvaged keys `k1`, `k2` and so on, and what the command says.
fn salvage(live: &Live, choice: Choice) -> (Vec<u64>, String) {
    let Ok(Outcome::Broken(broken)) = outcome_for(live.url(), choice, true) else {
        panic!("a replay does not stop at the damage");
    };
    let wanted = Wanted {
        namespace: "default",
        has_settings: false,
        keeps_expired: true,
        workplace: &Workplace(Vec::new()),
    };
    let mut output = Vec::new();
    let said = salvage_schedule(broken, wanted, &mut output).unwrap_err();

    let lines = serde_json::Deserializer::from_slice(&output).into_iter::<serde_json::Value>();
    let keys = lines.filter_map(|line| {
        line.unwrap()["key"]
            .as_str()?
            .strip_prefix('k')?
            .parse()
            .ok()
    });
    let mut numbers = Vec::from_iter(keys);
    numbers.sort_unstable();
    (numbers, said.to_string())
}

#[test]
fn only_the_writes_of_a_lost_file_are_missing() {
    let (live, _, [_, second, last]) = Live::with_three_files();
    damage(&second);
    let (keys, said) = salvage(&live, Choice::Latest);
    assert_eq!(keys, Vec::from_iter((1..=20).chain(31..=40)));
    assert!(
        said.contains("revisions 21 to 30 are missing") && said.ends_with("--before 21"),
        "{said}"
    );

    // Another file has some of them.
    live.ship(24, 26);
    damage(&last);
    let (keys, said) = salvage(&live, Choice::Latest);
    assert_eq!(keys, Vec::from_iter((1..=20).chain(24..=26)));
    assert!(
        said.contains("21 to 23 are") && said.contains("27 to 40 are"),
        "{said}"
    );
}

#[test]
fn a_salvage_ends_at_its_limit() {
    let (live, _, [_, second, _]) = Live::with_three_files();
    fs::remove_file(second).unwrap();
    for choice in [before(35), before_date(live.date_at(35))] {
        assert_eq!(
            salvage(&live, choice).0,
            Vec::from_iter((1..=20).chain(31..35))
        );
    }
    let (keys, said) = salvage(&live, before(25));
    assert!(
        keys.len() == 20 && said.contains("revisions 21 to 24 are"),
        "{said}"
    );
}

#[test]
fn the_log_is_applied_to_what_is_left_of_its_base() {
    let mut live = Live::new();
    while live.revision() < 30 {
        let key = format!("k{}", live.revision() + 1);
        live.write(Put::new("default", key, vec![b'x'; 50_000]));
    }
    let base = live.base();

    // This writes each key again, so also those that the base is about to lose.
    for number in 1..=30 {
        live.write(Put::new("default", format!("k{number}"), "new"));
    }
    live.ship(31, 50);
    damage(&base);
    let (keys, said) = salvage(&live, Choice::Latest);
    assert!((1..=20).all(|number| keys.contains(&number)) && keys.len() > 20);
    assert!(said.contains("keys between"), "{said}");

    live.ship(51, 60);
    assert_eq!(salvage(&live, Choice::Latest).0, Vec::from_iter(1..=30));
}

#[test]
fn a_log_without_any_base_gives_its_own_writes() {
    let (live, base, _) = Live::with_three_files();
    let check = || {
        let (keys, said) = salvage(&live, Choice::Latest);
        assert_eq!(keys, Vec::from_iter(11..=40));
        assert!(said.contains("no base is readable"), "{said}");
    };
    damage(&base);
    check();
    fs::remove_file(base).unwrap();
    check();
}

#[test]
fn another_schedule_fills_what_one_has_lost() {
    let mut live = Live::new();
    live.put_until(10);
    let base = live.base();
    live.put_until(25);
    live.schedule = "monthly";
    live.back_up(Kind::Plain, live.date);
    live.put_until(50);
    live.ship(26, 35);
    live.schedule = "nightly";
    live.ship(41, 50);

    let expected = Vec::from_iter((1..=35).chain(41..=50));
    assert_eq!(salvage(&live, Choice::Latest).0, expected);
    fs::remove_file(base).unwrap();
    assert_eq!(salvage(&live, Choice::Latest).0, expected);
}

#[test]
fn a_damaged_base_is_bypassed_if_an_older_one_leads_beyond_it() {
    let mut live = Live::new();
    live.base();
    while live.revision() < 30 {
        let key = format!("k{}", live.revision() + 1);
        live.write(Put::new("default", key, vec![b'x'; 50_000]));
    }
    damage(&live.base());
    live.put_until(50);
    live.ship(1, 35);
    live.ship(41, 50);
    assert_eq!(
        salvage(&live, Choice::Latest).0,
        Vec::from_iter((1..=35).chain(41..=50))
    );
}

#[test]
fn a_log_that_has_ended_does_not_stand_in_for_one_with_a_bad_base() {
    let (mut live, ..) = Live::with_three_files();
    live.schedule = "current";
    live.put_until(45);
    let base = live.base();
    live.put_until(60);
    live.ship(46, 60);

    let check = || {
        for choice in [before(55), before_date(live.date_at(55))] {
            let expected = Vec::from_iter((1..=40).chain(46..55));
            assert_eq!(salvage(&live, choice).0, expected);
        }
    };
    damage(&base);
    check();
    fs::remove_file(base).unwrap();
    check();
}

#[test]
fn the_log_before_the_only_remaining_base_is_salvaged() {
    let (live, older, _) = Live::with_three_files();
    live.base();
    fs::remove_file(older).unwrap();
    for choice in [before(25), before_date(live.date_at(25))] {
        assert_eq!(salvage(&live, choice).0, Vec::from_iter(11..25));
    }
}
