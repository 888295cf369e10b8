//! The effects of commands. A module also has the reads of the records that only it knows.
//!
//! A command checks its conditions, and then passes each new or removed entry to the store. It makes all checks before
//! its first write, or works [atomically](Store::atomically). Larger commands are made of smaller ones, so the
//! smaller ones are lower in this table.
//!
//! | layer | job |
//! | --- | --- |
//! | [`run`](mod@run) | Takes the steps of a Redis pipeline, transaction or script. |
//! | [`value_types`] | Keeps a step from changing a hash as a string, or a string as a hash. |
//! | [`script`] | Stores the texts of scripts. |
//! | [`settings`] | Changes all settings of a namespace at once. |
//! | [`etcd`] | Runs the requests of etcd clients. |
//! | [`undo`] | Reverts changes. |
//! | [`report`] | Keeps the type of a key, and tells what a write has replaced. |
//! | [`txn`] | Runs native transactions. |
//! | [`float`] | Adds decimal numbers. |
//! | [`edit`] | Changes a part of a value. |
//! | [`moves`] | Gives a key another name. |
//! | [`namespace`] | Creates, configures and deletes namespaces. |
//! | [`history`] | Configures and purges histories. |
//! | [`collections`] | Changes and reads lists, sets, hashes and streams. |
//! | [`bloom`] | Adds to Bloom filters. |
//! | [`eviction`] | Makes room in the caches that a command has filled. |
//! | [`put`] | Writes one entry. |
//! | [`delete`] | Deletes keys and prefixes. |
//! | [`large_change`] | Starts a delete or an undo that runs in pieces. |
//! | [`lease`] | Grants, renews and ends leases. |
//! | [`level`] | Raises the feature level. |
//! | [`cluster`] | Changes the settings of the cluster. |
//! | [`access`] | Changes users, roles and tokens. |
//! | [`schedule`] | Changes the schedules of backups. |
//! | [`session`] | Opens a session for retries. |
//! | [`executor`] | Runs several operations within the limits of one command. |

pub(super) mod access;
mod bloom;
pub(super) mod cluster;
pub(super) mod collections;
pub(super) mod delete;
mod edit;
pub mod etcd;
pub(super) mod eviction;
pub(super) mod executor;
mod float;
mod history;
pub(super) mod large_change;
pub(super) mod lease;
mod level;
mod moves;
mod namespace;
mod put;
mod report;
pub(super) mod run;
pub(super) mod schedule;
pub(super) mod script;
mod session;
pub(super) mod settings;
pub(super) mod txn;
pub(super) mod undo;
mod value_types;

use common::{
    Error,
    protocol::{Command, Outcome},
};
use raftnoded_base::engine::EngineError;

use crate::state_machine::derived::erasure;
use crate::state_machine::refusal::{Reply, StoreError};
use crate::state_machine::store::Store;

/// Passes a command to its part.
pub(crate) fn run(store: &mut Store<'_>, command: &Command) -> Result<Outcome, StoreError> {
    Ok(match command {
        Command::Put(put) => Outcome::Put(put::put(store, put)?),
        Command::PutTyped(typed) => Outcome::Put(put::typed(store, typed, None)?),
        Command::Delete(delete) => Outcome::Deleted(delete::delete(store, delete)?),
        Command::DeletePrefix(delete) => delete::start_prefix(store, delete)?,
        Command::Touch(touch) => Outcome::Touched(put::touch(store, touch)?),
        Command::Increment(add) => Outcome::Incremented(put::increment(store, add)?),
        Command::Edit(edit) => Outcome::Edited(edit::edit(store, edit)?),
        Command::Rename(rename) => Outcome::Renamed(moves::rename(store, rename)?),
        Command::Txn(txn) => Outcome::Txn(txn::run(store, txn)?),
        Command::Reported(write) => report::run(store, write)?,
        Command::Run(run) => Outcome::Ran(run::run(store, run)?),
        Command::Actions(actions) => Outcome::Ran(run::first_action(store, actions)?),
        // The leader replaces it, because only the leader can check it.
        Command::WatchedRun(_) => {
            let message = "a watched run must be rehearsed".to_owned();
            return Err(Error::Invalid { message }.into());
        }
        Command::CreateNamespace(create) => Outcome::Namespace(namespace::create(store, create)?),
        Command::SetNamespace(set) => Outcome::Namespace(namespace::set(store, set)?),
        Command::DeleteNamespace(delete) => Outcome::Deleted(namespace::delete(store, delete)?),
        Command::GrantLease(grant) => Outcome::Lease(lease::grant(store, grant.ttl, None)),
        Command::KeepAliveLease(lease) => Outcome::Lease(lease::keep_alive(store, lease.id)?),
        Command::RevokeLease(lease) => Outcome::Deleted(lease::revoke(store, lease.id)?),
        Command::OpenSession(open) => Outcome::Session(session::open(store, open.ttl)),
        Command::AddItems(add) => Outcome::ItemsAdded(bloom::add(store, add)?),
        Command::LoadFilter(load) => Outcome::Put(bloom::load(store, load)?),
        Command::ChangeSchedule(change) => Outcome::Schedule(schedule::change(store, change)?),
        Command::ChangeKeptLog(change) => Outcome::Schedule(schedule::change_log(store, change)?),
        Command::SetInventory(set) => {
            schedule::set_inventory(store, set).map(|()| Outcome::Done)?
        }
        Command::ChangeAccess(change) => Outcome::Access(access::change(store, change)?),
        Command::SetUser(set) => Outcome::Access(access::set_user(store, set)?),
        Command::SetClusterSettings(set) => cluster::set(store, set).map(|()| Outcome::Done)?,
        Command::RaiseLevel(to) => Outcome::Level(level::raise(store, *to)?),
        Command::Undo(undo) => undo::undo(store, undo)?,
        Command::Revert(revert) => undo::revert(store, revert)?,
        Command::SetHistory(set) => Outcome::History(history::set(store, set)?),
        Command::PurgeHistory(purge) => Outcome::Purged(history::purge(store, purge)?),
        Command::Scrub(_) => Outcome::Purged(erasure::scrub(store)?),
        Command::SetLargeHashes(set) => {
            collections::hash::set_large(store, set).map(|()| Outcome::Done)?
        }
        Command::CreateEtcdNamespace(create) => Outcome::Namespace(etcd::create(store, create)?),
        Command::CreateEtcdToken(create) => Outcome::Access(etcd::create_token(store, create)?),
        Command::Etcd(write) => etcd::run(store, write)?,
        Command::SetEviction(set) => namespace::set_eviction(store, set).map(|()| Outcome::Done)?,
        Command::SetEvictionPolicy(set) => {
            namespace::set_policy(store, &set.namespace, Some(set.policy))
                .map(|()| Outcome::Done)?
        }
        Command::NoteReads(reads) => namespace::note_reads(store, reads).map(|()| Outcome::Done)?,
        Command::Configure(change) => {
            Outcome::Configured(Box::new(settings::configure(store, change)?))
        }
        Command::SetNotifications(set) => {
            namespace::set_notifications(store, set);
            Outcome::Done
        }
    })
}

/// Applies a command.
///
/// The result has two levels. A refusal is the same on all members, so it is a [`Reply`] like any other. A fault of the
/// engine concerns only this member, so it is the outer error.
pub(crate) fn execute(store: &mut Store<'_>, command: &Command) -> Result<Reply, EngineError> {
    match store.checked(|store| run(store, command)) {
        Ok(outcome) => {
            debug_assert!(
                command.expects(&outcome) || matches!(outcome, Outcome::Started(_)),
                "{outcome:?} is not in the table"
            );
            Ok(Ok(outcome))
        }
        Err(StoreError::Refused(refusal)) => Ok(Err(refusal)),
        Err(StoreError::Engine(error)) => Err(error),
    }
}
