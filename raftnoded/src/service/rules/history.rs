//! Undo, the settings of histories, and reads of them.

use std::time::Duration;

use bytes::Bytes;
use common::{
    Error, glob,
    protocol::{
        HistoryQuery, PreviewDelete, PurgeHistory, Query, Revert, SetHistory, TypedList, Undo,
    },
    types::{
        Change, ChangeSelection, MAX_HISTORY_BYTES, MAX_TTL, MIN_HISTORY_AGE, MIN_HISTORY_BYTES,
        OperationKind,
    },
};
use raftnoded_state::state_machine::KeyRange;

use super::{
    AnyCommand, Audit, Checked, Class, CommandPayload, CommandRules, Cost, Footprint, Label, Plan,
    Prerequisite, QueryPayload, QueryRules, Shape, of_query,
};
use crate::service::limits::{check_key, check_name, check_prefix, check_range, invalid};

/// A small undo may use the overdraft of a full cluster. The leader admits a large one by its plan.
fn cost_of_undo() -> Cost {
    Cost::adds(0).with_class(Class::Work).exclusive()
}

/// The maximum size of the patterns in a selection, without their fixed starts. Each key in a history is matched.
const MAX_GLOB_BYTES: usize = 256;

fn check_selection(namespace: &str, selection: &ChangeSelection) -> Result<(), Error> {
    check_range(namespace, &selection.keys)?;

    let variable = |pattern: &Bytes| 1 + pattern.len() - glob::prefix(pattern).len();
    if selection.globs.iter().map(variable).sum::<usize>() > MAX_GLOB_BYTES {
        return Err(invalid(
            "the patterns are too long; give fewer or shorter ones",
        ));
    }

    let bounds = selection
        .revisions
        .iter()
        .flat_map(|range| [range.start(), range.end()]);
    match bounds.is_sorted() {
        true => Ok(()),
        false => Err(invalid(
            "a range of revisions must begin with the lower one",
        )),
    }
}

/// Checks a right for all keys of a selection.
fn each_prefix(selection: &ChangeSelection, check: impl Fn(KeyRange<'_>) -> Checked) -> Checked {
    selection
        .prefixes()
        .map(KeyRange::with_prefix)
        .try_for_each(check)
}

fn footprint_of<'a>(namespace: &'a str, selection: &'a ChangeSelection) -> Footprint<'a> {
    Footprint::key(namespace, selection.keys.prefix())
}

impl CommandPayload for Undo {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |undo, _| check_selection(&undo.namespace, &undo.target).map(|()| 0),
        rights: |undo, user| each_prefix(&undo.target, |keys| user.write(&undo.namespace, keys)),
        cost: |_, _| cost_of_undo(),
        shape: |_| Shape::Plain,
        prerequisite: |_| None,
        audit: |_| None,
        activity: |undo| Label::write("undo", footprint_of(&undo.namespace, &undo.target)),
    };
}

impl CommandPayload for Revert {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |revert, _| check_selection(&revert.namespace, &revert.target).map(|()| 0),
        rights: |revert, user| {
            each_prefix(&revert.target, |keys| user.write(&revert.namespace, keys))
        },
        cost: |_, _| cost_of_undo(),
        shape: |_| Shape::Plain,
        prerequisite: |_| None,
        audit: |_| None,
        activity: |revert| Label::write("undo", footprint_of(&revert.namespace, &revert.target)),
    };
}

/// Returns the rules of the delete in a preview.
fn previewed(preview: &PreviewDelete) -> &dyn AnyCommand {
    match preview {
        PreviewDelete::Keys(delete) => delete,
        PreviewDelete::Prefix(delete) => delete,
    }
}

/// Checks the limits of a history.
pub(super) fn check_history(
    max_age: Change<Duration>,
    max_bytes: Change<u64>,
) -> Result<(), Error> {
    match (max_age, max_bytes) {
        (Change::Set(age), _) if !(MIN_HISTORY_AGE..=MAX_TTL).contains(&age) => Err(invalid(
            "a history must reach back between 1 second and 10 years",
        )),
        (_, Change::Set(bytes)) if !(MIN_HISTORY_BYTES..=MAX_HISTORY_BYTES).contains(&bytes) => {
            Err(invalid(
                "the size of a history must be between 64 KiB and 1 GiB",
            ))
        }
        (Change::Clear, Change::Set(_)) => Err(invalid("a history that is off has no size")),
        _ => Ok(()),
    }
}

impl CommandPayload for SetHistory {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |set, _| {
            check_name(&set.namespace)?;
            check_history(set.max_age, set.max_bytes).map(|()| 0)
        },
        rights: |set, user| user.manage(&set.namespace),
        // A full cluster may need a smaller history.
        cost: |_, _| Cost::NO_GROWTH,
        shape: |_| Shape::Plain,
        prerequisite: |_| Some(Prerequisite::Expiry),
        audit: |set| Some(Audit::before("change history", &set.namespace)),
        activity: |set| Label::write("set history", Footprint::Namespace(&set.namespace)),
    };
}

impl CommandPayload for PurgeHistory {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |purge, _| {
            match &purge.key {
                Some(key) => check_key(&purge.namespace, key)?,
                None => check_name(&purge.namespace)?,
            }
            Ok(0)
        },
        rights: |purge, user| user.manage(&purge.namespace),
        cost: |_, _| Cost::NO_GROWTH.exclusive(),
        shape: |_| Shape::Plain,
        prerequisite: |_| Some(Prerequisite::Expiry),
        // The key may be the secret.
        audit: |purge| Some(Audit::before("purge history", &purge.namespace)),
        activity: |purge| Label::write("purge history", Footprint::Namespace(&purge.namespace)),
    };
}

impl QueryPayload for HistoryQuery {
    const RULES: QueryRules<Self> = QueryRules {
        limits: |history| match history {
            Self::At(_, query) => {
                past_namespace(query)?;
                of_query(query).limits()
            }
            Self::Changes(list) => check_selection(&list.namespace, &list.target),
            Self::PlanUndo(undo) => check_selection(&undo.namespace, &undo.target),
            Self::Scrub(scrub) => check_name(&scrub.namespace),
            Self::PreviewUndo(undo) => check_selection(&undo.namespace, &undo.target),
            Self::PreviewDelete(PreviewDelete::Keys(delete)) => {
                check_name(&delete.namespace)?;
                delete
                    .keys
                    .iter()
                    .try_for_each(|key| check_key(&delete.namespace, key))
            }
            Self::PreviewDelete(PreviewDelete::Prefix(delete)) => {
                check_prefix(&delete.namespace, &delete.prefix)
            }
            Self::Diff(diff) => check_selection(&diff.namespace, &diff.target),
            Self::FindJob(find) => check_prefix(&find.namespace, &find.prefix),
            Self::JobOutcome(_) => Ok(()),
            Self::Describe(name) => name.as_deref().map_or(Ok(()), check_name),
        },
        rights: |history, user| {
            match history {
                Self::At(_, query) => of_query(query).rights(user),
                Self::Changes(list) => {
                    each_prefix(&list.target, |keys| user.read(&list.namespace, keys))
                }
                Self::PlanUndo(undo) => undo.rights(user),
                Self::Scrub(scrub) => scrub.rights(user),
                Self::PreviewUndo(undo) => undo.rights(user),
                // Without a key, no grant would be checked.
                Self::PreviewDelete(PreviewDelete::Keys(delete)) if delete.keys.is_empty() => {
                    user.describe(&delete.namespace)
                }
                Self::PreviewDelete(preview) => previewed(preview).rights(user),
                Self::Diff(diff) => {
                    each_prefix(&diff.target, |keys| user.read(&diff.namespace, keys))
                }
                Self::FindJob(find) => {
                    user.read(&find.namespace, KeyRange::with_prefix(&find.prefix))
                }
                // Only the user that started the large change gets its outcome.
                Self::JobOutcome(_) => Ok(()),
                Self::Describe(Some(name)) => user.describe(name),
                // The reply has only the namespaces that the user may describe.
                Self::Describe(None) => Ok(()),
            }
        },
        parts: |history| match history {
            Self::At(_, query) => of_query(query).parts(),
            Self::PreviewDelete(preview) => previewed(preview).cost(&mut |_| {}).parts,
            Self::Changes(_)
            | Self::Scrub(_)
            | Self::PlanUndo(_)
            | Self::PreviewUndo(_)
            | Self::Diff(_)
            | Self::FindJob(_)
            | Self::JobOutcome(_)
            | Self::Describe(_) => 0,
        },
        plan: |history| match history {
            Self::Scrub(_)
            | Self::Describe(Some(_))
            | Self::FindJob(_)
            | Self::JobOutcome(_)
            | Self::PreviewDelete(PreviewDelete::Keys(_)) => Plan::Lookup,
            Self::At(..)
            | Self::Changes(_)
            | Self::PlanUndo(_)
            | Self::PreviewUndo(_)
            | Self::PreviewDelete(PreviewDelete::Prefix(_))
            | Self::Diff(_)
            | Self::Describe(None) => Plan::Scan,
        },
        activity: |history| {
            let footprint = match history {
                Self::At(_, query) => of_query(query).activity().footprint,
                Self::Scrub(scrub) => scrub.activity().footprint,
                Self::Changes(list) => footprint_of(&list.namespace, &list.target),
                Self::PlanUndo(undo) => undo.activity().footprint,
                Self::PreviewUndo(undo) => undo.activity().footprint,
                Self::PreviewDelete(preview) => previewed(preview).activity().footprint,
                Self::Diff(diff) => footprint_of(&diff.namespace, &diff.target),
                Self::FindJob(find) => Footprint::key(&find.namespace, &find.prefix),
                Self::JobOutcome(_) | Self::Describe(_) => Footprint::Cluster,
            };
            Label::new("history", OperationKind::Read, footprint)
        },
    };
}

/// Returns the namespace of a query, if the query can read a past state.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "a new query reads no past state until it is named here"
)]
pub(crate) fn past_namespace(query: &Query) -> Result<&str, Error> {
    match query {
        Query::Get(get) if get.items.is_empty() => Ok(&get.namespace),
        Query::List(list) | Query::ListTyped(TypedList(list)) if list.view.is_none() => {
            Ok(&list.namespace)
        }
        Query::ReadBlocks(read) if read.view.is_none() => Ok(&read.namespace),
        Query::Elements(read) | Query::Groups(common::protocol::ReadGroups { read, .. })
            if read.view.is_none() =>
        {
            Ok(&read.namespace)
        }
        Query::Count(count) => Ok(&count.namespace),
        _ => Err(invalid(
            "only get, list and count can read a past state, without items or a view",
        )),
    }
}
