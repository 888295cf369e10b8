//! Erased means gone: a marked value is in no reply, and in no later backup.

use std::{collections::BTreeSet, fmt::Debug, fs, time::Duration};

use common::{
    Error,
    types::{Change, Cursor, PutReply, Revision, Tag, WatchRequest, WatchTarget},
};
use rand::RngExt;

use super::{conditions::Condition, world::World};
use crate::harness::cluster::{DEFAULT_TIMEOUT, rpc_result, within};

const KEY: &str = "password";

/// The ways to erase a value. Each has its own namespace.
#[derive(Clone, Copy, Debug)]
enum Way {
    PurgeKey,
    PurgeAll,
    HistoryOff,
    DeleteNamespace,
}

impl Way {
    const ALL: [Self; 4] = [
        Self::PurgeKey,
        Self::PurgeAll,
        Self::HistoryOff,
        Self::DeleteNamespace,
    ];

    fn namespace(self) -> String {
        format!("vault{}", self as u8)
    }

    fn secret(self) -> String {
        format!("the secret of {self:?}")
    }

    async fn erase(self, world: &World) -> Result<(), Error> {
        let space = world.admin.namespace(self.namespace());
        match self {
            Self::PurgeKey => space.purge_key_history(KEY).await.map(drop),
            Self::PurgeAll => space.purge_history().await.map(drop),
            Self::HistoryOff => space
                .set_history(Change::Clear, Change::Keep)
                .await
                .map(drop),
            Self::DeleteNamespace => world
                .admin
                .delete_namespace(self.namespace())
                .await
                .map(drop),
        }
    }

    /// Overwrites the secret, and returns it. The cluster keeps this reply for retries.
    async fn overwrite(self, world: &World, tag: Tag) -> Result<PutReply, Error> {
        let space = world.admin.with_tag(Some(tag)).namespace(self.namespace());
        space.put(KEY, "new").previous().await
    }

    /// Returns the places that have the secret. It was overwritten with this tag and at this revision.
    async fn search(self, world: &World, tag: Tag, revision: Revision) -> BTreeSet<&'static str> {
        let (space, secret) = (world.admin.namespace(self.namespace()), self.secret());
        let mut places = BTreeSet::new();
        let mut look = |place, reply: &dyn Debug| {
            places.extend(format!("{reply:?}").contains(&secret).then_some(place));
        };
        look("history", &space.history("").with_values().await);
        look("past", &space.get(KEY).at(revision - 1).await);
        look("diff", &space.diff("", revision - 1).with_values().await);
        look("retry", &self.overwrite(world, tag).await);
        world.cluster.settled().await;
        for index in 0..3 {
            let request = WatchRequest {
                namespace: self.namespace(),
                target: WatchTarget::Key(KEY.into()),
                from: Cursor::at(revision),
                previous: true,
                keys_only: false,
                max_wait: Duration::from_millis(10),
            };
            let member = world.cluster.direct(index).await.data;
            look(
                "watch",
                &rpc_result(member.watch(within(DEFAULT_TIMEOUT), None, request).await),
            );
        }
        places
    }
}

/// Returns the ways whose secret is in a new backup.
async fn search_backup(world: &World) -> Vec<Way> {
    let file = world.cluster.save_backup().await;
    let bytes = fs::read(&file).expect("backup");
    fs::remove_file(file).expect("backup");
    let text = String::from_utf8_lossy(&bytes);
    Way::ALL
        .into_iter()
        .filter(|way| text.contains(&way.secret()))
        .collect()
}

/// Stores the secrets, before the condition begins.
pub(super) async fn prepare(world: &World) {
    for way in Way::ALL {
        world.delete_namespace(&way.namespace()).await;
        let space = world.admin.namespace(way.namespace());
        space.put(KEY, way.secret()).await.expect("put");
    }
    assert_eq!(search_backup(world).await.len(), Way::ALL.len());
}

pub(super) async fn erased_means_gone(world: &mut World, condition: Condition) {
    for way in Way::ALL {
        condition.renew(world).await;
        let tag = Tag::Once(world.rng.random());
        let revision = way.overwrite(world, tag).await.expect("put").revision;
        // This shows that the search works.
        let mut before = way.search(world, tag, revision).await;
        if let Condition::MemoryFull | Condition::DiskFull = condition {
            // The history may be trimmed, and the retry refused.
            before.extend(["diff", "history", "past", "retry"]);
        }
        assert_eq!(before, ["diff", "history", "past", "retry", "watch"].into());
        way.erase(world).await.expect("erasure");
        let after = way.search(world, tag, revision).await;
        assert!(after.is_empty(), "{way:?} leaves the value in {after:?}");
    }
    let left = search_backup(world).await;
    assert!(left.is_empty(), "a backup has the value after {left:?}");
}
