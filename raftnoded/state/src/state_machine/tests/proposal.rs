//! The format of log entries.

use proptest::prelude::*;

use super::random::drafts::any_command;
use super::*;

const POLICY: Policy = Policy {
    create_namespaces: true,
    max_value_bytes: 300,
    room: None,
    scale: raftnoded_base::limits::Scale::SMALL,
};

const AUTHOR: Author = Author {
    user: 5,
    is_admin: false,
    access: 300,
};

fn any_tag() -> impl Strategy<Value = Option<Tag>> {
    let session = (any::<u64>(), any::<u64>(), any::<u64>());
    let session = session.prop_map(|(session, seq, first_unacked)| Tag::Session {
        session,
        seq,
        first_unacked,
    });
    prop::option::of(prop_oneof![session, any::<u128>().prop_map(Tag::Once)])
}

fn encoded(command: &Command, tag: Option<Tag>, now: u64) -> Vec<u8> {
    let mut bytes = encode(command, tag, POLICY, AUTHOR);
    stamp(&mut bytes, now, 9);
    bytes
}

fn fingerprint(command: &Command, tag: Option<Tag>, now: u64) -> u64 {
    match Proposal::decode(&encoded(command, tag, now))
        .unwrap()
        .action
    {
        Action::Write { fingerprint, .. } => fingerprint,
        Action::Upkeep(_) => panic!("it is a write"),
    }
}

proptest! {
    #[test]
    fn commands_round_trip(command in any_command(), tag in any_tag(), now in any::<u64>()) {
        let expected = Proposal {
            now,
            date: 9,
            index: None,
            author: AUTHOR,
            action: Action::Write {
                tag,
                fingerprint: fingerprint(&command, tag, 0),
                policy: POLICY,
                command: command.clone(),
            },
        };
        let bytes = encoded(&command, tag, now);
        prop_assert_eq!(Proposal::decode(&bytes), Ok(expected));
        for cut in 0..bytes.len() {
            prop_assert!(Proposal::decode(&bytes[..cut]).is_err());
        }
    }

    #[test]
    fn a_fingerprint_depends_on_the_command_alone(
        one in any_command(),
        other in any_command(),
        now in any::<u64>(),
    ) {
        let first = fingerprint(&one, Some(Tag::Once(1)), 0);
        prop_assert_eq!(first, fingerprint(&one, Some(Tag::Once(2)), now));
        prop_assert_eq!(one == other, first == fingerprint(&other, Some(Tag::Once(1)), 0));
    }
}

#[test]
fn a_change_of_the_format_needs_a_new_version() {
    let put = Put {
        lifetime: Lifetime::Ttl(ms(1500)),
        condition: Some(Condition::Version(300)),
        ..Put::new("n", "k", "vw")
    };
    let bytes = encoded(&put.into(), Some(Tag::Once(7)), 8);
    let expected = b"\x0a\x08\0\0\0\0\0\0\0\x09\0\0\0\0\0\0\0\
        \x00\x01\x01\x07\x01\xac\x02\x05\x00\xac\x02\
        \x00\x01n\x01k\x02vw\x01\x01\xac\x02\x03\x01\x80\xca\xb5\xee\x01\x00";
    assert_eq!(
        bytes.escape_ascii().to_string(),
        expected.escape_ascii().to_string()
    );
}
