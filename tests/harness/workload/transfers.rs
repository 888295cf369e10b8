//! Transfers between accounts: transactions that require the balances read before. The total never
//! changes, and every read of all accounts is consistent.

use std::{
    io::{self, Write},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use bytes::Bytes;
use checker::{
    models::{
        Bank,
        bank::{Change, Operation as BankOperation, Outcome as BankOutcome},
    },
    revisions,
};
use common::{
    Error,
    types::{
        Comparison, Entry, Get, Lifetime, List, Operation, Operator, Put, Revision, Target, Txn,
        TxnResult,
    },
};
use rand::RngExt;

use super::{
    Caller, Checked, Recording, Workload,
    check::{call, linearizable, writes},
};
use crate::harness::history::{History, Outcome, Recorder};

const ACCOUNTS: usize = 5;

const INITIAL: i64 = 100;

type Balances = [i64; ACCOUNTS];

/// An amount to move, and the balances of both accounts before.
#[derive(Clone, Copy, Debug)]
struct Transfer {
    from: (usize, i64),
    to: (usize, i64),
    amount: i64,
}

impl Transfer {
    fn changes(&self) -> [Change<i64>; 2] {
        let change = |(account, before): (usize, i64), by| Change {
            account,
            before,
            after: before + by,
        };
        [
            change(self.from, -self.amount),
            change(self.to, self.amount),
        ]
    }
}

#[derive(Clone, Debug)]
enum Action {
    Read,
    Transfer(Transfer),
}

#[derive(Clone, Debug)]
enum Response {
    Balances(Balances),
    Transferred(Revision),
    /// A balance has changed since it was read.
    NotTransferred,
}

/// The workload and its history.
pub(super) struct Transfers {
    namespace: String,
    /// Whether the accounts are known to exist.
    open: AtomicBool,
    history: History<Action, Response>,
}

fn key(account: usize) -> Bytes {
    format!("account{account}").into()
}

/// Parses the balances of all accounts.
fn balances(entries: &[Entry]) -> Balances {
    let mut balances = Balances::default();
    assert_eq!(entries.len(), ACCOUNTS, "accounts are opened together");
    for (balance, entry) in balances.iter_mut().zip(entries) {
        let text = std::str::from_utf8(&entry.value).expect("balance of ours");
        *balance = text.parse().expect("balance of ours");
    }
    balances
}

impl Transfers {
    pub(super) fn new(number: usize, recorder: &Arc<Recorder>) -> Self {
        Self {
            namespace: format!("transfers-{number}"),
            open: AtomicBool::new(false),
            history: History::new("transfers", Arc::clone(recorder)),
        }
    }

    pub(super) fn namespace(&self) -> &str {
        &self.namespace
    }

    fn put(&self, account: usize, balance: i64) -> Operation {
        Operation::Put(Put {
            namespace: self.namespace.clone(),
            key: key(account),
            value: balance.to_string().into(),
            lifetime: Lifetime::Default,
            previous: false,
            condition: None,
        })
    }

    fn comparison(&self, account: usize, target: Target) -> Comparison {
        Comparison {
            namespace: self.namespace.clone(),
            key: key(account),
            target,
        }
    }

    /// Creates the accounts if they do not exist. All clients retry until one succeeds. This is not
    /// part of the history, because a late retry changes nothing.
    async fn open(&self, caller: &mut Caller) -> bool {
        let request = Txn {
            compare: vec![self.comparison(0, Target::Exists(false))],
            then: (0..ACCOUNTS)
                .map(|account| self.put(account, INITIAL))
                .collect(),
            otherwise: Vec::new(),
        };
        let ok = caller.write(None, request).await.is_ok();
        if ok {
            self.open.store(true, Ordering::Relaxed);
        }
        ok
    }

    async fn read_by_transaction(&self, caller: &mut Caller) -> Result<Balances, Error> {
        let get = |account| Operation::Get(Get::new(self.namespace.clone(), key(account)));
        let request = Txn {
            then: (0..ACCOUNTS).map(get).collect(),
            ..Txn::default()
        };
        let results = caller.write(None, request).await?.results;
        let entries: Vec<Entry> = results
            .into_iter()
            .filter_map(|result| match result {
                TxnResult::Get(entry) => entry,
                _ => None,
            })
            .collect();
        Ok(balances(&entries))
    }

    /// A page of a list is consistent.
    async fn read_by_listing(&self, caller: &mut Caller) -> Result<Balances, Error> {
        let request = List {
            namespace: self.namespace.clone(),
            ..List::default()
        };
        Ok(balances(&caller.read(request).await?.entries))
    }

    async fn read(&self, caller: &mut Caller) -> Option<Balances> {
        let client = caller.id;
        let response = if !caller.sees_revisions() || caller.rng.random_bool(0.5) {
            let call = async { Ok(Response::Balances(self.read_by_transaction(caller).await?)) };
            self.history
                .record(client, "read by transaction", Action::Read, call)
                .await
        } else {
            let call = async { Ok(Response::Balances(self.read_by_listing(caller).await?)) };
            self.history
                .record(client, "read by listing", Action::Read, call)
                .await
        };
        match response? {
            Response::Balances(balances) => Some(balances),
            _ => None,
        }
    }

    async fn transfer(&self, caller: &mut Caller, transfer: Transfer) -> bool {
        let changes = transfer.changes();
        let holds = |change: &Change<i64>| {
            let value = change.before.to_string().into();
            self.comparison(change.account, Target::Value(Operator::Equal, value))
        };
        let request = Txn {
            compare: changes.iter().map(holds).collect(),
            then: changes
                .iter()
                .map(|change| self.put(change.account, change.after))
                .collect(),
            otherwise: Vec::new(),
        };
        let client = caller.id;
        let call = async {
            let reply = caller.write(None, request).await?;
            Ok(if reply.succeeded {
                Response::Transferred(reply.revision)
            } else {
                Response::NotTransferred
            })
        };
        let action = Action::Transfer(transfer);
        let response = self.history.record(client, "transfer", action, call).await;
        response.is_some()
    }

    /// Reads all accounts through one member. Returns whether the read succeeded.
    pub(super) async fn read_back(&self, caller: &mut Caller) -> bool {
        !self.open.load(Ordering::Relaxed) || self.read(caller).await.is_some()
    }
}

impl Workload for Transfers {
    async fn work(&self, caller: &mut Caller) -> bool {
        if !self.open.load(Ordering::Relaxed) && !self.open(caller).await {
            return false;
        }
        let Some(balances) = self.read(caller).await else {
            return false;
        };
        let from = caller.rng.random_range(0..ACCOUNTS);
        let to = (from + caller.rng.random_range(1..ACCOUNTS)) % ACCOUNTS;
        if balances[from] == 0 {
            return true;
        }
        let transfer = Transfer {
            from: (from, balances[from]),
            to: (to, balances[to]),
            amount: caller.rng.random_range(1..=balances[from]),
        };
        self.transfer(caller, transfer).await
    }
}

/// Converts a call for the checker. Returns `None` if the call says nothing about the accounts.
fn operation(action: &Action, response: Option<&Response>) -> Option<BankOperation<i64>> {
    match (action, response) {
        (Action::Read, Some(Response::Balances(balances))) => Some(BankOperation::Read {
            accounts: balances.to_vec(),
        }),
        (Action::Transfer(transfer), response) => Some(BankOperation::Transfer {
            changes: transfer.changes().to_vec(),
            outcome: match response {
                Some(Response::NotTransferred) => BankOutcome::Refused { found: Vec::new() },
                _ => BankOutcome::Applied,
            },
        }),
        _ => None,
    }
}

impl Recording for Transfers {
    fn check(&self) -> Checked {
        let calls = self.history.calls();
        let mut violations = Vec::new();
        for call in &calls {
            if let Some(Outcome::Acknowledged(Response::Balances(balances))) = &call.outcome
                && balances.iter().sum::<i64>() != INITIAL * ACCOUNTS as i64
            {
                violations.push(format!("the total has changed: {balances:?}"));
            }
        }
        let history: Vec<_> = calls
            .iter()
            .filter_map(|recorded| call(recorded, operation))
            .collect();
        let bank = Bank::new(vec![INITIAL; ACCOUNTS]);
        let mut checked = linearizable("the accounts", &bank, &history);
        checked.violations.extend(violations);
        checked
    }

    fn written(&self) -> Vec<revisions::Write<String>> {
        writes(&self.history.calls(), |response| match response {
            Response::Transferred(revision) => Some(*revision),
            _ => None,
        })
    }

    fn write(&self, to: &mut dyn Write) -> io::Result<()> {
        self.history.write(to)
    }
}
