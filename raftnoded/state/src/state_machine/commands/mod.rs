//! The effects of commands, and the reads that belong to them: one file for each kind.

pub(super) mod access;
mod bloom;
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
mod namespace;
mod put;
pub(super) mod run;
pub(super) mod schedule;
pub(super) mod script;
mod session;
pub(super) mod settings;
mod txn;
pub(super) mod undo;

use common::protocol::{Command, Outcome};

use crate::state_machine::apply::applier::Applier;
use crate::state_machine::derived::erasure;
use crate::state_machine::refusal::StoreError;

/// Applies a command.
pub(crate) fn run(applier: &mut Applier<'_>, command: &Command) -> Result<Outcome, StoreError> {
    Ok(match command {
        Command::Put(put) => Outcome::Put(put::put(applier, put)?),
        Command::PutTyped(typed) => Outcome::Put(put::typed(applier, typed, None)?),
        Command::Delete(delete) => Outcome::Deleted(delete::delete(applier, delete)?),
        Command::DeletePrefix(delete) => delete::start_prefix(applier, delete)?,
        Command::Touch(touch) => Outcome::Touched(put::touch(applier, touch)?),
        Command::Increment(add) => Outcome::Incremented(put::increment(applier, add)?),
        Command::Edit(edit) => Outcome::Edited(edit::edit(applier, edit)?),
        Command::Rename(rename) => Outcome::Renamed(edit::rename(applier, rename)?),
        Command::Txn(txn) => Outcome::Txn(txn::run(applier, txn)?),
        Command::Run(run) => Outcome::Ran(run::run(applier, run)?),
        Command::CreateNamespace(create) => Outcome::Namespace(namespace::create(applier, create)?),
        Command::SetNamespace(set) => Outcome::Namespace(namespace::set(applier, set)?),
        Command::DeleteNamespace(delete) => Outcome::Deleted(namespace::delete(applier, delete)?),
        Command::GrantLease(grant) => Outcome::Lease(lease::grant(applier, grant.ttl, None)),
        Command::KeepAliveLease(lease) => Outcome::Lease(lease::keep_alive(applier, lease.id)?),
        Command::RevokeLease(lease) => Outcome::Deleted(lease::revoke(applier, lease.id)?),
        Command::OpenSession(open) => Outcome::Session(session::open(applier, open.ttl)),
        Command::AddItems(add) => Outcome::ItemsAdded(bloom::add(applier, add)?),
        Command::LoadFilter(load) => Outcome::Put(bloom::load(applier, load)?),
        Command::ChangeSchedule(change) => Outcome::Schedule(schedule::change(applier, change)?),
        Command::ChangeAccess(change) => Outcome::Access(access::change(applier, change)?),
        Command::RaiseLevel(to) => Outcome::Level(level::raise(applier, *to)?),
        Command::Undo(undo) => undo::undo(applier, undo)?,
        Command::Revert(revert) => undo::revert(applier, revert)?,
        Command::SetHistory(set) => Outcome::History(history::set(applier, set)?),
        Command::PurgeHistory(purge) => Outcome::Purged(history::purge(applier, purge)?),
        Command::Scrub(_) => Outcome::Purged(erasure::scrub(applier)?),
        Command::SetLargeHashes(set) => {
            collections::hash::set_large(applier, set).map(|()| Outcome::Done)?
        }
        Command::CreateEtcdNamespace(create) => Outcome::Namespace(etcd::create(applier, create)?),
        Command::CreateEtcdToken(create) => Outcome::Access(etcd::create_token(applier, create)?),
        Command::Etcd(write) => etcd::run(applier, write)?,
        Command::SetEviction(set) => {
            namespace::set_eviction(applier, set).map(|()| Outcome::Done)?
        }
        Command::Configure(change) => {
            Outcome::Configured(Box::new(settings::configure(applier, change)?))
        }
        Command::SetNotifications(set) => {
            namespace::set_notifications(applier, set);
            Outcome::Done
        }
    })
}
