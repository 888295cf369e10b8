//! The size of all namespaces, notices about those that are almost full, and alarms for tokens that expire
//! soon. It also checks the [`histories`].
//!
//! The check reads all namespaces, tokens, leases and sessions, so it runs in the background.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use common::{
    json::time::rounded,
    protocol::CacheInfo,
    types::{NamespaceInfo, Problem, ProblemCode, TokenInfo},
};
use parking_lot::Mutex;
use raftnoded_base::engine::Reader;
use raftnoded_state::state_machine::{
    StoreError, access_list, caches, count_leases_and_sessions, namespaces,
};

use super::histories;
use crate::service::context::replica::Replica;

/// The interval between two checks.
const INTERVAL: Duration = Duration::from_secs(1);

/// A check takes at most this fraction of the time, so with many namespaces there are fewer.
const SHARE: u32 = 50;

/// The usage of a quota in percent above which there is a notice.
const THRESHOLD: u128 = 80;

/// A token causes an alarm for this time before it expires, unless it was created for a shorter time.
const EXPIRES_SOON: Duration = Duration::from_secs(14 * 24 * 3600);

/// The maximum number of notices, and of alarms. Each status and each readiness check copies them.
const MAX_MESSAGES: usize = 100;

/// The result of a check.
#[derive(Clone, Default)]
pub(crate) struct Usage {
    pub(crate) namespaces: usize,
    pub(crate) leases: usize,
    pub(crate) sessions: usize,
    pub(crate) keys: u64,
    /// The size of all keys and values.
    pub(crate) bytes: u64,
    /// The counts of all present caches together.
    pub(crate) caches: CacheInfo,
    /// The number of quotas that are almost used up.
    pub(crate) near_limit: usize,
    /// The notices about namespaces that are almost full, and about histories.
    pub(crate) notices: Vec<Problem>,
    /// The alarms for tokens and histories.
    pub(crate) alarms: Vec<Problem>,
}

/// The result of the last check. It is empty until the member has joined.
#[derive(Default)]
pub(crate) struct LatestUsage(Mutex<Usage>);

impl LatestUsage {
    pub(crate) fn get(&self) -> Usage {
        self.0.lock().clone()
    }
}

/// Keeps the [`LatestUsage`] up to date.
pub(crate) struct UsageMeter {
    replica: Arc<Replica>,
    latest: Arc<LatestUsage>,
}

impl UsageMeter {
    pub(crate) fn new(replica: &Arc<Replica>, latest: &Arc<LatestUsage>) -> Arc<Self> {
        Arc::new(Self {
            replica: Arc::clone(replica),
            latest: Arc::clone(latest),
        })
    }

    /// Checks the quotas regularly. Never returns.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut logged = histories::Logged::default();
        loop {
            let began = Instant::now();
            let view = self.replica.engine.snapshot();
            let now = self.replica.consensus.clock();
            let date = self.replica.consensus.date().millis();
            let checked = common::task::blocking(move || measure(&*view, now, date));

            // If the state cannot be read, the member stops elsewhere.
            if let Ok(Ok((usage, cuts))) = checked.await {
                logged.log(cuts);
                *self.latest.0.lock() = usage;
            }

            tokio::time::sleep(INTERVAL.max(began.elapsed() * SHARE)).await;
        }
    }
}

fn measure(
    view: &dyn Reader,
    now: u64,
    date: u64,
) -> Result<(Usage, Vec<histories::Cut>), StoreError> {
    let all = namespaces(view)?;
    let access = access_list(view, now)?;
    let [leases, sessions] = count_leases_and_sessions(view);
    let caches = caches(view)?;

    let nearly_full = all.iter().flat_map(|space| match caches.get(&space.name) {
        // A cache is meant to be full, so count only the keys that it cannot evict.
        Some(cache) if cache.kept_keys == 0 => Vec::new(),
        Some(cache) => notices(&NamespaceInfo {
            keys: cache.kept_keys,
            bytes: cache.kept_bytes,
            ..space.clone()
        }),
        None => notices(space),
    });
    let (mut notices, near_limit) = first(nearly_full, "quotas are almost used up");
    let (mut alarms, _) = first(access.tokens.iter().filter_map(alarm), "tokens expire soon");

    let found = histories::check(view, date)?;
    alarms.extend(first(found.alarms.into_iter(), "histories are too short").0);
    notices.extend(first(found.notices.into_iter(), "histories end early").0);

    let usage = Usage {
        namespaces: all.len(),
        leases,
        sessions,
        keys: all.iter().map(|namespace| namespace.keys).sum(),
        bytes: all.iter().map(|namespace| namespace.bytes).sum(),
        caches: CacheInfo::total(caches.values()),
        near_limit,
        notices,
        alarms,
    };
    Ok((usage, found.cuts))
}

/// Returns the first [`MAX_MESSAGES`] with a summary of the others, and the number of all.
fn first(mut problems: impl Iterator<Item = Problem>, summary: &str) -> (Vec<Problem>, usize) {
    let mut first: Vec<_> = problems.by_ref().take(MAX_MESSAGES).collect();
    let mut all = first.len();
    if let Some(next) = problems.next() {
        let more = 1 + problems.count();
        all += more;
        first.push(Problem::new(next.code, format!("{more} more {summary}")).without_remedy());
    }
    (first, all)
}

fn notices(namespace: &NamespaceInfo) -> Vec<Problem> {
    let settings = &namespace.settings;
    [
        (namespace.keys, settings.max_keys, "max-keys"),
        (namespace.bytes, settings.max_bytes, "max-bytes"),
    ]
    .into_iter()
    .filter_map(|(used, quota, setting)| {
        let quota = quota?;
        let percent = u128::from(used) * 100 / u128::from(quota.max(1));
        (percent > THRESHOLD || used >= quota).then(|| {
            let message = format!(
                "namespace {} uses {percent} % of its {setting}, {used} of {quota}",
                namespace.name
            );
            Problem::new(ProblemCode::QuotaNearLimit, message)
        })
    })
    .collect()
}

fn alarm(token: &TokenInfo) -> Option<Problem> {
    let user = token.user.as_ref()?;
    let left = token.remaining?;
    (left <= EXPIRES_SOON && token.ttl > Some(EXPIRES_SOON)).then(|| {
        let id = token.id;
        let message = format!("token {id} of user {user} expires in {}", rounded(left));
        let remedy =
            format!("replace it with `raftctl token new {user}` and `raftctl token rm {id}`");
        Problem::new(ProblemCode::TokenExpires, message).with_remedy(remedy)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use common::types::NamespaceSettings;

    fn notice(message: &str) -> Problem {
        Problem::new(ProblemCode::QuotaNearLimit, message)
    }

    #[test]
    fn many_messages_are_summarized() {
        let messages = |count| {
            first(
                (0..count).map(|n: usize| notice(&n.to_string())),
                "are left",
            )
        };
        assert_eq!(messages(2), (vec![notice("0"), notice("1")], 2));
        let (shown, all) = messages(MAX_MESSAGES + 7);
        assert_eq!(all, MAX_MESSAGES + 7);
        assert_eq!(
            shown[MAX_MESSAGES..],
            [notice("7 more are left").without_remedy()]
        );
    }

    #[test]
    fn there_is_a_notice_above_eighty_percent() {
        let namespace = |keys, max_keys| NamespaceInfo {
            name: "n".to_owned(),
            id: 1,
            create_revision: 1,
            keys,
            bytes: 0,
            settings: NamespaceSettings {
                max_keys,
                ..NamespaceSettings::default()
            },
        };
        for (keys, quota) in [(80, Some(100)), (u64::MAX, None), (0, Some(100))] {
            assert!(notices(&namespace(keys, quota)).is_empty(), "{keys}");
        }
        assert_eq!(
            notices(&namespace(85, Some(100))),
            [notice("namespace n uses 85 % of its max-keys, 85 of 100")]
        );
        // The quota may have been lowered, even to zero.
        assert!(
            notices(&namespace(300, Some(100)))[0]
                .message
                .contains("300 %")
        );
        assert_eq!(notices(&namespace(0, Some(0))).len(), 1);
    }
}
