//! Recognizes a moment before a namespace was created. No backup has that state, either.

use common::{
    Client, Error,
    types::{ChangeSelection, Moment, Revision},
};

use crate::output::{Failure, Output, error::history_command, hint, text::since};

/// The first namespace of a cluster, and one with a default TTL, get their history up to this many revisions after
/// their creation.
const LATE_START: Revision = 3;

/// The start of a namespace.
struct Creation<'a> {
    namespace: &'a str,
    /// When it was: "at DATE" or "by revision N".
    when: String,
    /// The revision at which the namespace is empty, if the history reaches back to it.
    empty: Option<Revision>,
}

impl<'a> Creation<'a> {
    /// Returns the creation, if a request has failed because its moment is earlier.
    async fn after(error: &'a Error, client: &Client) -> Option<Self> {
        let Error::RevisionUnavailable {
            namespace,
            wanted,
            is_future: false,
            oldest,
            since_ms,
            ..
        } = error
        else {
            return None;
        };
        if !client
            .is_allowed(|sender| sender.may_describe(namespace))
            .await
        {
            return None;
        }

        let info = client.describe_namespace(namespace).await.ok()?;
        let created = info.create_revision;
        let starts_late = created == 0 || info.settings.default_ttl.is_some();
        let is_complete = match oldest.checked_sub(created) {
            None => true,
            Some(0..=LATE_START) if starts_late => {
                let keys = client.namespace(namespace).count("").at(*oldest);
                keys.await.is_ok_and(|keys| keys == 0)
            }
            Some(_) => false,
        };
        let when = match wanted {
            _ if is_complete => format!("at {}", since(*since_ms)),
            Moment::Revision(wanted) if *wanted < created => format!("by revision {created}"),
            _ => return None,
        };
        Some(Self {
            namespace,
            when,
            empty: is_complete.then_some(*oldest),
        })
    }

    fn describe(&self) -> String {
        let (namespace, when) = (self.namespace, &self.when);
        format!("namespace {namespace:?} did not exist yet at that moment: it was created {when}")
    }
}

/// Explains an error, if its moment is before the creation of the namespace.
pub(crate) async fn explain(error: &Error, client: &Client) -> Option<Failure> {
    let creation = Creation::after(error, client).await?;
    let history = history_command(creation.namespace);
    let mut hint = hint!["choose a later moment; ", history, " lists the changes"];
    if let Some(empty) = creation.empty {
        hint = hint.and(format!(
            ", and revision {empty} is the empty namespace before them"
        ));
    }
    let failure = Failure::Api(error.clone()).with_message(creation.describe());
    Some(failure.with_hint(hint))
}

/// Returns whether the history that an error describes has all selected changes since the creation of its namespace.
/// That needs only a grant on the selected keys.
pub(crate) async fn has_whole_history(
    error: &Error,
    changes: ChangeSelection,
    client: &Client,
) -> bool {
    let Error::RevisionUnavailable {
        namespace, oldest, ..
    } = error
    else {
        return false;
    };
    let space = client.namespace(namespace);

    if *oldest <= LATE_START {
        for prefix in changes.prefixes() {
            if !matches!(space.count(prefix.to_vec()).at(*oldest).await, Ok(0)) {
                return false;
            }
        }
        return true;
    }

    // Only a whole history lists revisions from before its start. A cluster that is not upgraded refuses any range.
    let from_first = space.history_of(changes.of_revisions([1..=oldest + 1]));
    if from_first.limit(1).await.is_ok() {
        return true;
    }
    let creation = Creation::after(error, client).await;
    creation.is_some_and(|creation| creation.empty.is_some())
}

/// Returns the empty namespace instead of a duration that reaches back further, with a note.
///
/// A date or revision from before the namespace is more likely a mistake, so it stays an error.
pub(crate) async fn empty_state(
    moment: Moment,
    error: &Error,
    client: &Client,
    output: &Output,
) -> Option<Moment> {
    if !matches!(moment, Moment::Ago(_)) {
        return None;
    }
    let creation = Creation::after(error, client).await?;
    let empty = creation.empty?;
    output.note(format!("{}, so it counts as empty", creation.describe()));
    Some(Moment::Revision(empty))
}
