//! Changes the members and the leader. Each dialog shows the effect on the quorum.

use common::{
    transport::parse_address,
    types::{
        AddMemberRequest, NodeId, RemoveMemberRequest, SetMemberRequest, TransferLeaderRequest,
    },
};

use super::{Preview, field, name_field, open};
use crate::{
    cluster::{
        effect::{Change, Effect},
        peer_address,
    },
    tui::{
        Dashboard, Screen,
        monitor::{Health, MemberReport, Survey, label},
        text,
        widgets::dialog::Dialog,
    },
};

pub(crate) fn add_member(it: &mut Dashboard) {
    let fields = vec![
        field("address", "HOST:PORT of a node started with --wait"),
        field("learner", "yes: it never votes"),
    ];

    let effect = |it: &Dashboard, dialog: &Dialog, _: &()| {
        let learner = learner(dialog.text(1)).unwrap_or(false);
        let then = match learner {
            true => "stays one",
            false => "votes when it has caught up",
        };
        let first = format!("The node joins as a learner and {then}.");
        let survey = it.shared.monitor.survey.as_ref();
        survey.map_or_else(Preview::default, |survey| {
            membership(first, Change::Add { learner }, survey)
        })
    };

    let dialog = Dialog::new("Add a member".to_owned(), "Add", fields);
    open(it, dialog, (), effect, |it, dialog, ()| {
        let address = parse_address(dialog.text(0))?;
        let learner = learner(dialog.text(1))?;
        Ok(Some(it.shared.requests.change(|client| async move {
            let request = AddMemberRequest {
                address: peer_address(&client, &address).await,
                learner,
                replaces: None,
            };
            let member = client.add_member(request).await?;
            let (name, id) = (label(&member), member.id);
            Ok(format!("added {name} (id {id}) as a learner"))
        })))
    });
}

/// Returns the selected member, as it is now.
fn selected_member(it: &mut Dashboard) -> Option<MemberReport> {
    if !matches!(it.screen, Screen::Overview | Screen::Members) {
        return None;
    }
    let (view, shared) = it.view();
    let item = view.selected(shared)?.item;
    let shown = shared.shown().survey.as_ref()?;
    let id = shown.members.get(item)?.member.id;
    shared.monitor.survey.as_ref()?.member(id).cloned()
}

pub(crate) fn remove_member(it: &mut Dashboard) {
    let Some(seen) = selected_member(it) else {
        return it.shared.show_error("no member is selected");
    };
    let name = label(&seen.member);
    let survey = it.shared.monitor.survey.as_ref();
    if seen.member.voter && survey.is_some_and(|survey| survey.voters == 1) {
        let reason = format!("{name} is the only voter and cannot be removed");
        return it.shared.show_error(reason);
    }
    let dialog = Dialog::new(format!("Remove {name}"), "Remove", vec![name_field(name)]);
    let effect = |it: &Dashboard, _: &Dialog, id: &NodeId| on_member(it, *id, "", Change::Remove);
    open(it, dialog, seen.member.id, effect, |it, _, id| {
        let id = *id;
        let survey = it.shared.monitor.survey.as_ref();
        let force = survey.is_some_and(|survey| {
            let seen = survey.member(id);
            seen.is_some_and(|seen| Effect::of(Change::Remove(seen), survey).breaks_quorum())
        });
        Ok(Some(it.shared.requests.change(|client| async move {
            let request = RemoveMemberRequest { id, force };
            let member = client.remove_member(request).await?;
            Ok(format!("removed {} (id {id})", label(&member)))
        })))
    });
}

pub(crate) fn promote_member(it: &mut Dashboard) {
    let Some(seen) = selected_member(it) else {
        return it.shared.show_error("no member is selected");
    };
    let name = label(&seen.member);
    if seen.member.voter {
        return it.shared.show_error(format!("{name} is a voter already"));
    }
    let dialog = Dialog::new(format!("Promote {name}"), "Promote", Vec::new());
    let effect = |it: &Dashboard, _: &Dialog, id: &NodeId| {
        on_member(it, *id, " It votes when it has caught up.", Change::Promote)
    };
    open(it, dialog, seen.member.id, effect, |it, _, id| {
        let request = SetMemberRequest {
            id: *id,
            voter: Some(true),
            client_address: None,
            peer_address: None,
            force: false,
        };
        Ok(Some(it.shared.requests.change(|client| async move {
            let member = client.set_member(request).await?;
            let when = match member.voter {
                true => "now",
                false => "when it has caught up",
            };
            Ok(format!("{} becomes a voter {when}", label(&member)))
        })))
    });
}

/// Transfers leadership to the selected member, if it can lead.
pub(crate) fn transfer(it: &mut Dashboard) {
    // Fill in the selected member, if it can take over.
    let mut to = field("to", "name or id:2; empty: the most up-to-date voter");
    let seen = selected_member(it);
    let survey = it.shared.monitor.survey.as_ref();
    let seen = seen.filter(|seen| seen.member.voter && seen.is_up() && !seen.leads());
    if let Some((seen, survey)) = seen.zip(survey) {
        to.input.insert(&survey.reference(&seen.member));
    }

    let effect = |it: &Dashboard, dialog: &Dialog, _: &()| {
        let survey = it.shared.monitor.survey.as_ref();
        let Some((leader, survey)) = survey.and_then(|it| Some((it.leader.as_ref()?, it))) else {
            return (String::new(), "There is no leader.".to_owned());
        };
        let from = format!("{} leads in term {}.", label(leader), survey.term);
        match successor(dialog.text(0), survey) {
            Ok(to) => {
                let to = to.map_or("the most up-to-date voter", |seen| label(&seen.member));
                let effect = "Writes wait for some milliseconds.";
                let effect = format!("{from}\nLeadership moves to {to}. {effect}");
                (effect, String::new())
            }
            Err(reason) => (from, reason),
        }
    };

    let dialog = Dialog::new("Transfer leadership".to_owned(), "Transfer", vec![to]);
    open(it, dialog, (), effect, |it, dialog, ()| {
        let survey = it.shared.monitor.survey.as_ref();
        let survey = survey.ok_or("no member has replied yet")?;
        let to = successor(dialog.text(0), survey)?.map(|seen| seen.member.id);
        Ok(Some(it.shared.requests.change(|client| async move {
            let began = std::time::Instant::now();
            let leader = client.transfer_leader(TransferLeaderRequest { to }).await?;
            let time = text::span(began.elapsed());
            Ok(format!("{} leads after {time}", leader.name))
        })))
    });
}

/// Returns the effect of a change of a member.
fn on_member<'a>(
    it: &'a Dashboard,
    id: NodeId,
    then: &str,
    change: fn(&'a MemberReport) -> Change<'a>,
) -> Preview {
    let survey = it.shared.monitor.survey.as_ref();
    match survey.and_then(|survey| Some((survey, survey.member(id)?))) {
        Some((survey, seen)) => {
            membership(format!("{}{then}", condition(seen)), change(seen), survey)
        }
        None => ("The member no longer exists.".to_owned(), String::new()),
    }
}

/// Returns the effect of a change on the quorum.
fn membership(first: String, change: Change<'_>, survey: &Survey) -> Preview {
    let effect = Effect::of(change, survey);
    let mut warnings = effect.warnings.clone();
    if effect.breaks_quorum() {
        let after = effect.after;
        let (able, voters, quorum) = (after.acknowledging, after.voters, after.quorum);
        let few =
            format!("only {able} of {voters} voters will store writes, and a quorum is {quorum}");
        warnings.insert(0, format!("{few}: all writes stop"));
    } else if effect.before.tolerates > 0 && effect.after.tolerates == 0 {
        warnings.insert(0, "losing any one voter will stop writes".to_owned());
    }
    let warnings = warnings.iter().map(|warning| format!("! {warning}"));
    let warnings: Vec<String> = warnings.collect();
    (format!("{first}\n{effect}"), warnings.join("\n"))
}

/// Returns "n3 is up and follows the leader."
fn condition(seen: &MemberReport) -> String {
    let name = label(&seen.member);
    match seen.health {
        Health::Unreachable => format!("{name} is down."),
        _ if seen.leads() => format!("{name} is up and leads."),
        _ if seen.member.voter => format!("{name} is up and follows the leader."),
        _ => format!("{name} is up and does not vote."),
    }
}

/// Finds the next leader by its name. None: the cluster chooses.
fn successor<'a>(name: &str, survey: &'a Survey) -> Result<Option<&'a MemberReport>, String> {
    let to = match name.trim() {
        "" => None,
        name => Some(survey.find(name).map_err(|failure| failure.in_full())?),
    };
    if let Some(leader) = &survey.leader {
        if to.is_some_and(|to| to.member.id == leader.id) {
            return Err(format!("{} leads already", label(leader)));
        }
        survey.can_lead(to).map_err(|failure| failure.in_full())?;
    }
    Ok(to)
}

fn learner(text: &str) -> Result<bool, String> {
    match text.trim().to_ascii_lowercase().as_str() {
        "" | "n" | "no" => Ok(false),
        "y" | "yes" => Ok(true),
        _ => Err("learner: type yes or no".to_owned()),
    }
}
