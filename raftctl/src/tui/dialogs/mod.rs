//! The dialogs: every change shows its cluster and its effect before it is confirmed.

pub(crate) mod delete;
pub(crate) mod moment;
pub(crate) mod purge;
pub(crate) mod row;
pub(crate) mod undo;

use std::{rc::Rc, time::Duration};

use bytes::Bytes;
use bytesize::ByteSize;
use common::{
    Error, Rejection,
    json::time::parse_ttl,
    types::{
        AddMemberRequest, Condition, Lifetime, NamespaceSettings, NodeId, Put, RemoveMemberRequest,
        SetMemberRequest, TransferLeaderRequest,
    },
};

use super::{
    Dashboard, Overlay,
    monitor::{Health, MemberReport, Survey, label},
    requests::Edit,
    screens::{Screen, View},
    text::{self, counted, escape, exact, parse_key, size},
    widgets::dialog::{Decision, Dialog, Field},
};
use crate::{
    cluster::{
        effect::{Change, Effect},
        peer_address,
    },
    connection::endpoint::parse_endpoint,
    output::Failure,
};

/// The effect of a change, and a warning.
type Preview = (String, String);

/// The request whose reply closes the dialog, if there is one; or why nothing was sent.
type Sent = Result<Option<u64>, String>;

type ShowEffect = Box<dyn Fn(&Dashboard, &Dialog) -> Preview>;
type SendChange = Box<dyn Fn(&mut Dashboard, &Dialog) -> Sent>;

/// A dialog and its purpose.
pub(crate) struct Question {
    pub(crate) dialog: Dialog,
    pub(super) effect: ShowEffect,
    send: SendChange,
    /// The request whose reply is awaited.
    request: Option<u64>,
    /// Whether it only asks for the input of the next dialog or screen.
    is_prompt: bool,
}

/// Opens a dialog that changes `subject`.
fn open<T: 'static>(
    it: &mut Dashboard,
    dialog: Dialog,
    subject: T,
    effect: fn(&Dashboard, &Dialog, &T) -> Preview,
    send: fn(&mut Dashboard, &Dialog, &T) -> Sent,
) {
    let subject = Rc::new(subject);
    let same = subject.clone();
    let cluster = match dialog.only_informs() {
        true => String::new(),
        false => format!("In cluster {}.\n", escape(&it.shared.settings.cluster)),
    };
    it.overlay = Some(Overlay::Question(Question {
        dialog,
        effect: Box::new(move |it, dialog| {
            let (effect, warning) = effect(it, dialog, &subject);
            (format!("{cluster}{effect}"), warning)
        }),
        send: Box::new(move |it, dialog| send(it, dialog, &same)),
        request: None,
        is_prompt: false,
    }));
}

/// Opens a dialog that can only be closed.
fn inform(it: &mut Dashboard, title: &str, preview: Preview) {
    let effect = |_: &Dashboard, _: &Dialog, preview: &Preview| preview.clone();
    let dialog = Dialog::informing(title.to_owned());
    open(it, dialog, preview, effect, |_, _, _| Ok(None));
}

fn field(label: &str, hint: &'static str) -> Field {
    Field {
        label: label.to_owned(),
        hint,
        ..Field::default()
    }
}

/// Returns a field for a name that must be typed to confirm.
fn name_field(name: &str) -> Field {
    Field {
        expected: Some(name.to_owned()),
        ..field("Type the name to continue", "")
    }
}

pub(crate) fn put(it: &mut Dashboard) {
    let Some(namespace) = it.browser.namespace.clone() else {
        return it.shared.show_error("no namespace is open");
    };
    let mut fields = vec![
        field("key", "escapes: \\n \\t \\xNN \\\\"),
        field("value", "text"),
        field("ttl", "like 5m; empty: the namespace's TTL"),
    ];
    fields[0].input.insert(&it.browser.table.filter);
    let dialog = Dialog::new(format!("Put a key in {namespace}"), "Put", fields);
    open(
        it,
        dialog,
        namespace,
        effect_of_put,
        |it, dialog, namespace| {
            let key = new_key(dialog.text(0))?;
            // If the dialog says that it creates the key, it does not overwrite a newer one.
            let creates = matches!(it.browser.find(&key), (None, true));
            let put = Put {
                condition: creates.then_some(Condition::Absent),
                lifetime: ttl(dialog.text(2))?.map_or(Lifetime::Default, Lifetime::Ttl),
                ..Put::new(namespace, key, dialog.text(1).to_owned())
            };
            Ok(Some(send_put(it, put)))
        },
    );
}

fn effect_of_put(it: &Dashboard, dialog: &Dialog, _: &String) -> Preview {
    let key = match new_key(dialog.text(0)) {
        Ok(key) => key,
        Err(reason) => return (reason, String::new()),
    };
    let entry = match it.browser.find(&key) {
        (Some(it), _) => format!(
            "Overwrites {}, version {}, revision {}.",
            size(it.size),
            it.version,
            it.revision
        ),
        (None, true) => "Creates the key.".to_owned(),
        (None, false) => "Creates the key or overwrites its value.".to_owned(),
    };
    match ttl(dialog.text(2)) {
        Ok(ttl) => {
            let written = size(dialog.text(1).len() as u64);
            let expires = ttl.map(|ttl| format!(" that expires after {}", exact(ttl)));
            let expires = expires.unwrap_or_default();
            (
                format!("{entry}\nWrites {written}{expires}."),
                String::new(),
            )
        }
        Err(reason) => (entry, reason),
    }
}

fn send_put(it: &mut Dashboard, put: Put) -> u64 {
    it.shared.requests.change(|client| async move {
        let name = text::key(&put.key, 40);
        let reply = client.write(put).await?;
        let (revision, version) = (reply.revision, reply.version);
        Ok(format!(
            "put {name}  revision {revision}  version {version}"
        ))
    })
}

/// The message when an edited text is not written.
const KEPT: &str = "not written; e on this key continues with the text";

/// Asks whether to write a text that was edited.
pub(crate) fn write(it: &mut Dashboard, edit: Edit) {
    let title = format!("Write {}", text::key(&edit.key, 40));
    let mut dialog = Dialog::new(title, "Write", Vec::new());
    dialog.cancelled = KEPT;
    it.browser.draft = Some((edit.clone(), None));
    let effect = |it: &Dashboard, _: &Dialog, edit: &Edit| {
        let after = size(edit.text.as_ref().map_or(0, |text| text.len() as u64));
        let entry = it.browser.find(&edit.key).0;
        let warning = match entry.is_some_and(|it| it.revision > edit.base) {
            true => "The key has changed: this write will fail.",
            false => "",
        };
        let effect = match edit.base {
            0 => format!("Creates the key with {after}, if it still does not exist."),
            base => {
                let before = size(edit.original.len() as u64);
                format!("{before} → {after}, if revision {base} is still the latest.")
            }
        };
        (effect, warning.to_owned())
    };
    open(it, dialog, edit, effect, |it, _, edit| {
        let (condition, lifetime) = match edit.base {
            0 => (Condition::Absent, Lifetime::Default),
            base => (Condition::Revision(base), Lifetime::Keep),
        };
        let text = edit.text.clone().unwrap_or_default();
        let put = Put {
            condition: Some(condition),
            lifetime,
            ..Put::new(&edit.namespace, edit.key.clone(), text)
        };
        let request = Some(send_put(it, put));
        it.browser.draft = Some((edit.clone(), request));
        Ok(request)
    });
}

/// Asks whether to edit a text again, because the key has changed since it was read.
fn edit_again(it: &mut Dashboard, edit: Edit) {
    let title = format!("{} was changed", text::key(&edit.key, 40));
    let mut dialog = Dialog::new(title, "Edit again", Vec::new());
    dialog.cancelled = KEPT;
    it.browser.draft = Some((edit.clone(), None));
    let effect = |_: &Dashboard, _: &Dialog, edit: &Edit| {
        let changed = format!("The key has changed since you read revision {}.", edit.base);
        let kept = "Nothing was written. Your text is kept.";
        (format!("{changed}\n{kept}"), String::new())
    };
    open(it, dialog, edit, effect, |it, _, edit| {
        let (namespace, key) = (edit.namespace.clone(), edit.key.clone());
        it.shared.requests.edit(namespace, key, edit.text.clone());
        Ok(None)
    });
}

pub(crate) fn create_namespace(it: &mut Dashboard) {
    let fields = vec![
        field("name", "letters, digits . _ -"),
        field("default ttl", "like 10m; empty: keys do not expire"),
        field("max keys", "a number; empty: no limit"),
        field("max bytes", "like 64MiB; empty: no limit"),
    ];
    let effect = |it: &Dashboard, dialog: &Dialog, _: &()| {
        let warning = match it.namespaces.find(dialog.text(0).trim()) {
            Some(_) => "This namespace exists already.",
            None if !dialog.text(1).trim().is_empty() => {
                "! With a default TTL it gets no history, so nothing can be undone.\n\
                 `raftctl ns set NAME --history 24h` turns it on."
            }
            None => "",
        };
        let effect = "`raftctl ns set` changes the settings later.";
        (effect.to_owned(), warning.to_owned())
    };
    let dialog = Dialog::new("Create a namespace".to_owned(), "Create", fields);
    open(it, dialog, (), effect, |it, dialog, ()| {
        let name = dialog.text(0).trim().to_owned();
        if name.is_empty() {
            return Err("the name is missing".to_owned());
        }
        let max_bytes = parsed::<ByteSize>(dialog.text(3), "a size like 64MiB")?;
        let settings = NamespaceSettings {
            default_ttl: ttl(dialog.text(1))?,
            max_keys: parsed(dialog.text(2), "a number of keys")?,
            max_bytes: max_bytes.map(|size| size.as_u64()),
            ..NamespaceSettings::default()
        };
        Ok(Some(it.shared.requests.change(|client| async move {
            let namespace = client.create_namespace(name).settings(settings).await?;
            let note = match client.namespace(&namespace.name).describe_history().await {
                Ok(None) | Err(Error::UpgradeRequired { .. }) => " without a history",
                _ => "",
            };
            Ok(format!("created namespace {}{note}", namespace.name))
        })))
    });
}

pub(crate) fn delete_namespace(it: &mut Dashboard) {
    let Some(name) = it.namespaces.selected(&it.shared).map(|row| row.name) else {
        return it.shared.show_error("no namespace is selected");
    };
    let effect = |it: &Dashboard, _: &Dialog, name: &String| {
        let effect = match it.namespaces.find(name) {
            Some(it) => format!("Deletes {} ({}).", counted(it.keys, "key"), size(it.bytes)),
            None => "The namespace no longer exists.".to_owned(),
        };
        (effect, "This cannot be undone.".to_owned())
    };
    let title = format!("Delete namespace {name}");
    let dialog = Dialog::new(title, "Delete", vec![name_field(&name)]);
    open(it, dialog, name, effect, |it, _, name| {
        let name = name.clone();
        Ok(Some(it.shared.requests.change(|client| async move {
            let reply = client.delete_namespace(&name).await?;
            let keys = counted(reply.deleted, "key");
            Ok(format!("deleted namespace {name} with {keys}"))
        })))
    });
}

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
        let address = parse_endpoint(dialog.text(0))?;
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

impl Dashboard {
    /// Returns whether a dialog waits for the reply to a request.
    pub(super) fn awaits(&self, id: u64) -> bool {
        matches!(&self.overlay, Some(Overlay::Question(question)) if question.request == Some(id))
    }

    /// Confirms or cancels a dialog.
    pub(super) fn decide(&mut self, mut overlay: Overlay, decision: Decision) {
        let Overlay::Question(question) = &mut overlay else {
            return;
        };
        if decision == Decision::Cancel {
            let text = match question.request {
                Some(_) if !question.dialog.only_informs() => "the request continues",
                _ => question.dialog.cancelled,
            };
            if !text.is_empty() {
                self.shared.show_message(text);
            }
            return;
        }
        question.dialog.error = None;
        match (question.send)(self, &question.dialog) {
            Ok(_) if question.is_prompt => return,
            Ok(request) => (question.dialog.working, question.request) = (true, request),
            Err(reason) => question.dialog.error = Some(reason),
        }
        self.overlay = Some(overlay);
    }

    /// Shows the result of a change.
    pub(crate) fn on_changed(&mut self, id: u64, result: Result<String, Error>) {
        let is_awaited = self.awaits(id);
        let question = self.overlay.take_if(|_| is_awaited);
        let is_written = |draft: &mut (Edit, Option<u64>)| draft.1 == Some(id);
        let error = match result {
            Ok(text) => {
                self.browser.draft.take_if(is_written);
                self.history.reload();
                self.tables.reload();
                return self.shared.show_message(text);
            }
            // The same undo would fail again.
            Err(error @ Error::PreviewOutdated { .. }) if is_awaited => {
                return undo::refuse(self, error);
            }
            Err(error) => error,
        };
        let is_conflict = matches!(error, Error::Rejected(Rejection::ConditionFailed { .. }));
        let reason = Failure::Api(error).in_full();
        let Some(Overlay::Question(mut question)) = question else {
            return self.shared.show_error(reason);
        };
        if let Some(draft) = self
            .browser
            .draft
            .take_if(|draft| is_conflict && is_written(draft))
        {
            return edit_again(self, draft.0);
        }
        (question.dialog.working, question.request) = (false, None);
        question.dialog.error = Some(reason);
        self.overlay = Some(Overlay::Question(question));
    }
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

fn new_key(text: &str) -> Result<Bytes, String> {
    match text {
        "" => Err("The key is missing.".to_owned()),
        text => parse_key(text),
    }
}

/// Parses a field that may be empty.
fn parsed<T: std::str::FromStr>(text: &str, what: &str) -> Result<Option<T>, String> {
    match text.trim() {
        "" => Ok(None),
        text => text
            .parse()
            .map(Some)
            .map_err(|_| format!("{text:?} is not {what}")),
    }
}

fn ttl(text: &str) -> Result<Option<Duration>, String> {
    match text.trim() {
        "" => Ok(None),
        text => parse_ttl(text)
            .map(Some)
            .map_err(|reason| format!("ttl: {reason}")),
    }
}

fn learner(text: &str) -> Result<bool, String> {
    match text.trim().to_ascii_lowercase().as_str() {
        "" | "n" | "no" => Ok(false),
        "y" | "yes" => Ok(true),
        _ => Err("learner: type yes or no".to_owned()),
    }
}
