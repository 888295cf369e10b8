//! Decides whether a member may get requests, by its greeting and those of others.
//!
//! The address of a member may lead to an empty node, or to an old image of its machine. Such a node leads a cluster of its
//! own, and would acknowledge writes that the real cluster never gets. Only the other members can tell. So the client uses a
//! *candidate* only if no *witness* [contradicts] it:
//!
//! | situation | witnesses that the client waits for |
//! | --- | --- |
//! | The client works for a member. | None: the greeting of that member decides. |
//! | The member that the client has used last contradicts the candidate. | All addresses that it knows. |
//! | The client has used no member yet, or the candidate has only one voter. | The endpoints that are not its voters. |
//! | Otherwise, as after a failover. | None. |
//!
//! The voters need not be asked, because nothing is committed without a majority of them. A learner has no such say.
//!
//! This file reads no clock, and sends nothing.

use std::collections::BTreeMap;

use crate::{
    error::Error,
    protocol::{Descent, Relation},
    transport::Welcome,
    types::Member,
};

/// The result of greeting an address.
pub(super) enum Answer {
    Greeting(Welcome),
    /// It belongs to another cluster, as the error says.
    Foreign(Error),
    /// It is slow or busy, so it may have anything to say.
    Silence,
    /// No member for this client runs there.
    Down,
}

/// The facts by which a client judges the greeting of a candidate.
pub(super) struct Evidence<'a> {
    pub(super) endpoints: &'a [String],
    /// The endpoints, and the addresses of all known members.
    pub(super) known: &'a [String],
    /// The greeting of the member that the client works for.
    pub(super) own: Option<&'a Welcome>,
    /// The greeting of the member that the client has used last. It only raises a doubt, because it may be the wrong side.
    pub(super) trusted: Option<&'a Welcome>,
    /// The answers in this search, by address.
    pub(super) answers: &'a BTreeMap<String, Answer>,
}

/// What to do with a candidate.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Use,
    /// Get the answers of these addresses, and judge again.
    Ask(Vec<String>),
    Refuse(Error),
}

/// Decides whether the member at `address` may get requests.
pub(super) fn judge(address: &str, candidate: &Welcome, evidence: &Evidence<'_>) -> Verdict {
    let refuse = |reason| Verdict::Refuse(Error::NoLeader { reason });
    let disputed = |witness: &str| {
        refuse(format!(
            "{address} has another history than {witness}, and may run from an old or empty disk; stop the wrong one"
        ))
    };

    match evidence.own {
        // A node without a cluster serves no request.
        _ if candidate.cluster_id.is_empty() => return Verdict::Use,
        Some(own) if contradicts(own, candidate) => return disputed("this member"),
        Some(_) => return Verdict::Use,
        None => {}
    }

    let voters = Vec::from_iter(candidate.members.iter().filter(|member| member.voter));
    let trusted = evidence.trusted;
    let is_doubted = trusted.is_some_and(|trusted| contradicts(trusted, candidate));
    // If several voters continue the history that the client has used, a witness that has left it does not count.
    let continued = trusted.filter(|_| !is_doubted && voters.len() != 1);

    for (other, answer) in evidence.answers {
        if let Answer::Greeting(witness) = answer
            && contradicts(witness, candidate)
            && !continued.is_some_and(|trusted| contradicts(trusted, witness))
        {
            return disputed(other);
        }
    }

    // An old image at a new address still lists its old one, where the real member may run.
    let is_voter = |other: &String| {
        let mut others = voters.iter().filter(|voter| voter.id != candidate.node_id);
        others.any(|voter| voter.client_address == *other)
    };
    let mut awaited = match (is_doubted, continued) {
        (true, _) => Vec::from_iter(evidence.known),
        (false, None) => Vec::from_iter(evidence.endpoints.iter().filter(|other| !is_voter(other))),
        (false, Some(_)) => return Verdict::Use,
    };
    awaited.retain(|other| *other != address);

    // An empty node or an old image can only lead by itself if it is the only voter. So does the first member after a
    // restore or a recovery, but an operator has chosen that one because the others are gone.
    let is_alone = voters.len() == 1 && Descent::of(&candidate.cluster_id).restored_at == 0;

    let (mut unasked, mut silent) = (Vec::new(), Vec::new());
    for other in awaited {
        match evidence.answers.get(other) {
            None => unasked.push(other.clone()),
            Some(Answer::Silence) if is_alone => silent.push(other.as_str()),
            Some(Answer::Foreign(error)) if is_alone || trusted.is_none() => {
                return Verdict::Refuse(error.clone());
            }
            Some(_) => {}
        }
    }

    if !unasked.is_empty() {
        return Verdict::Ask(unasked);
    }
    if !silent.is_empty() {
        return refuse(format!(
            "{address} is in a cluster with one voter, and the real cluster may be at {}, where nothing replies; \
             if {address} has your data, use it as the only endpoint",
            silent.join(", ")
        ));
    }
    Verdict::Use
}

/// Returns whether a witness has a history that the candidate does not continue.
pub(super) fn contradicts(witness: &Welcome, candidate: &Welcome) -> bool {
    if witness.cluster_id.is_empty() || candidate.cluster_id.is_empty() {
        return false;
    }

    // A sound leader is often a few entries behind, because it has greeted earlier or applies later. An old image looks the
    // same until it has committed an entry in a unique term, but it lacks the members and the votes that were added since.
    let is_listed = |known: &Member| {
        let mut listed = candidate.members.iter();
        listed.any(|member| {
            (member.id, &member.name) == (known.id, &known.name) && (member.voter || !known.voter)
        })
    };
    let lacks_members = !witness.members.iter().all(is_listed);

    let (Some(witnessed), Some(claimed)) = (&witness.lineage, &candidate.lineage) else {
        // Without lineages, only a witness that has a leader is known to be up to date.
        return witness.cluster_id != candidate.cluster_id
            || (lacks_members && witness.leader.is_some());
    };
    match claimed.relate(witnessed) {
        Relation::Same | Relation::Ahead => false,
        Relation::Behind => lacks_members,
        Relation::Unknown => claimed.last() < witnessed.last(),
        Relation::Forked { .. } | Relation::Superseded | Relation::Foreign => true,
    }
}

#[cfg(test)]
mod tests {
    use super::{Answer::*, *};
    use crate::{
        protocol::{Lineage, Terms},
        types::Leader,
    };

    /// Returns a greeting in cluster 7. Each letter of `members` is the name and the address of a member, and a capital
    /// one votes. Each letter of `entries` is the term of an entry.
    fn greeting(members: &str, entries: &str) -> Welcome {
        let member = |letter: char| Member {
            id: letter.to_ascii_lowercase().into(),
            name: letter.to_lowercase().to_string(),
            voter: letter.is_uppercase(),
            stays_learner: false,
            replaces: None,
            client_address: letter.to_lowercase().to_string(),
            peer_address: String::new(),
        };
        let mut terms = Terms::default();
        for (index, term) in (1..).zip(entries.bytes()) {
            terms.note(u64::from(term) << 32, index);
        }

        Welcome {
            protocol: 14,
            cluster_id: "7".to_owned(),
            node_id: 0,
            leader: Some(Leader {
                id: 0,
                name: String::new(),
                address: String::new(),
            }),
            members: members.chars().map(member).collect(),
            max_request_bytes: 0,
            lineage: Some(Lineage::new(7, terms, entries.len() as u64).recent(3)),
        }
    }

    fn in_cluster(cluster: u128, mut welcome: Welcome) -> Welcome {
        welcome.cluster_id = format!("{cluster:x}");
        welcome.lineage = Some(Lineage::new(cluster, Terms::default(), 1));
        welcome
    }

    #[test]
    fn a_witness_contradicts_only_another_history() {
        let old_release = |members| Welcome {
            lineage: None,
            ..greeting(members, "")
        };

        let witness = greeting("ABC", "ppqrst");
        for (what, candidate, expected) in [
            ("the same", greeting("ABC", "ppqrst"), false),
            ("a member was removed", greeting("AB", "ppqrstt"), false),
            ("far ahead", greeting("ADE", "ppqrstuvwx"), false),
            ("applies later", greeting("ABC", "ppqrs"), false),
            ("an image that has not written", greeting("A", "ppqr"), true),
            ("the same with learners", greeting("Abc", "ppqr"), true),
            ("a fork", greeting("ABC", "ppqruuu"), true),
            ("before all known terms", greeting("ABC", "pp"), true),
            ("an empty node", in_cluster(8, greeting("A", "")), true),
            ("a member of 0.6", old_release("ABC"), false),
            ("an image of 0.6", old_release("A"), true),
        ] {
            assert_eq!(contradicts(&witness, &candidate), expected, "{what}");
        }
    }

    /// Judges the candidate at `a`, for a client that also knows the members `a` to `c`. Returns the verdict in a word.
    fn verdict(
        candidate: &Welcome,
        endpoints: &str,
        trusted: Option<&Welcome>,
        answers: Vec<(&str, Answer)>,
    ) -> String {
        let addresses = |letters: &str| Vec::from_iter(letters.chars().map(String::from));
        let answers = answers.into_iter();
        let evidence = Evidence {
            endpoints: &addresses(endpoints),
            known: &addresses("abc"),
            own: None,
            trusted,
            answers: &answers.map(|(at, said)| (at.to_owned(), said)).collect(),
        };

        match judge("a", candidate, &evidence) {
            Verdict::Use => "use".to_owned(),
            Verdict::Ask(addresses) => format!("ask {}", addresses.concat()),
            Verdict::Refuse(_) => "refuse".to_owned(),
        }
    }

    #[test]
    fn a_candidate_is_used_once_no_witness_can_contradict_it() {
        let (real, elected) = (greeting("ABC", "ppqq"), greeting("ABC", "ppqqr"));
        let (single, image) = (greeting("A", "pp"), greeting("Abc", "pps"));
        let restored = in_cluster(Descent::descendant(7, 100), greeting("A", ""));
        let says = |welcome: &Welcome| Greeting(welcome.clone());
        let foreign = || Foreign(Error::ShuttingDown);

        #[rustfmt::skip]
        let table = [
            ("one endpoint", &single, "a", None, vec![], "use"),
            ("only voters", &real, "abc", None, vec![], "use"),
            ("a tunnel", &real, "ax", None, vec![], "ask x"),
            ("it agrees", &real, "ax", None, vec![("x", says(&elected))], "use"),
            ("it hangs", &real, "ax", None, vec![("x", Silence)], "use"),
            ("it is another cluster", &real, "ax", None, vec![("x", foreign())], "refuse"),
            ("a voter has forked", &real, "abc", None, vec![("b", says(&image))], "refuse"),
            ("learners do not vouch", &image, "abc", None, vec![], "ask bc"),
            ("one of them objects", &image, "abc", None, vec![("b", says(&real))], "refuse"),
            ("they are down", &image, "abc", None, vec![("b", Down), ("c", Down)], "use"),
            ("one hangs", &image, "abc", None, vec![("b", Down), ("c", Silence)], "refuse"),
            ("after a restore", &restored, "ab", None, vec![("b", Silence)], "use"),
            ("a survivor of it", &restored, "a", Some(&real), vec![("b", foreign()), ("c", Down)], "use"),
            ("a failover", &elected, "ax", Some(&real), vec![], "use"),
            ("beside an image", &elected, "ab", Some(&real), vec![("b", says(&image))], "use"),
            ("an image after the cluster", &image, "a", Some(&real), vec![], "ask bc"),
            ("an image of a later time", &image, "ab", Some(&single), vec![], "ask b"),
            ("the cluster after an image", &real, "a", Some(&image), vec![("b", says(&real)), ("c", Down)], "use"),
        ];
        for (what, candidate, endpoints, trusted, answers, expected) in table {
            let found = verdict(candidate, endpoints, trusted, answers);
            assert_eq!(found, expected, "{what}");
        }
    }
}
