//! The Redis databases of users.

use common::types::{ChangeAccess, GrantMode, Grantee, SetGrants, SetUser};

use super::*;

fn grant(to: Grantee, mode: GrantMode, grants: &str) -> Work {
    let grants = grants.split(' ').map(|it| it.parse().unwrap()).collect();
    work(ChangeAccess::from(SetGrants { to, grants, mode }))
}

fn add_user(name: &str, grants: &str) -> Work {
    grant(Grantee::User(name.to_owned()), GrantMode::Create, grants)
}

fn set_user(name: &str, grants: &str) -> Work {
    grant(Grantee::User(name.to_owned()), GrantMode::Replace, grants)
}

fn set_role(grants: &str) -> Work {
    grant(Grantee::Role("app".to_owned()), GrantMode::Replace, grants)
}

/// Applies changes, and describes the databases of all users.
fn after(store: &mut Store, changes: &[Work]) -> String {
    assert!(store.apply(changes).iter().all(Result::is_ok));
    let all = user_databases(&**store.engine()).unwrap().into_iter();
    Vec::from_iter(all.map(|(user, names)| format!("{user}={}", names.join(",")))).join(" ")
}

#[test]
fn an_upgrade_keeps_the_databases_that_the_grants_gave() {
    for mut store in Store::on_every_engine() {
        let users = [
            raise(5),
            set_role("script write:jobs"),
            add_user("all", "write:*"),
            add_user("api", "write:old"),
            set_user("api", "read:prices write:old"),
            add_user("web", "role:app write:sessions"),
        ];
        let expected = "all= api=prices web=jobs";
        assert_eq!(after(&mut store, &users), expected);

        let changes = [
            raise(6),
            set_role("read:other"),
            set_user("all", "write:other"),
            set_user("api", "write:old read:prices"),
            work(ChangeAccess::Remove(Grantee::Role("app".to_owned()))),
        ];
        assert_eq!(after(&mut store, &changes), expected);
    }
}

#[test]
fn the_first_grant_for_keys_decides_until_the_databases_are_set() {
    for mut store in Store::on_every_engine() {
        let without_keys = [raise(6), set_role("script"), add_user("web", "role:app")];
        assert_eq!(after(&mut store, &without_keys), "web=");

        let roles = [set_role("write:jobs"), set_role("write:other")];
        assert_eq!(after(&mut store, &roles), "web=jobs");

        let set = SetUser {
            name: "web".to_owned(),
            grants: Vec::new(),
            mode: GrantMode::Add,
            databases: vec!["sessions".to_owned(), "carts".to_owned()],
        };
        let changes = [work(set), set_user("web", "write:carts")];
        assert_eq!(after(&mut store, &changes), "web=sessions,carts");
    }
}

#[test]
fn two_databases_of_the_cluster_do_not_become_one() {
    for mut store in Store::on_every_engine() {
        let users = [
            raise(6),
            add_user("both", "write:1 write:default"),
            add_user("named", "write:carts write:default"),
            add_user("one", "write:1"),
        ];
        assert_eq!(after(&mut store, &users), "both= named=carts one=1");
    }
}
