//! A watch from a past revision has each change once, with its values, however often its client resumes it.
//!
//! If a value is erased or a change is too old, the watch ends with an error. It never has a gap, or an empty value.

use std::time::Duration;

use bytes::Bytes;
use common::{
    Error,
    client::{Namespace, Start, WatchItem, WatchOptions},
    types::{Cursor, EventKind, Lifetime, WatchTarget},
};
use tokio::time::sleep;

use super::round::{Checked, Round, Stop, pause, put_many, require};

/// The prefix of the keys that are watched.
const WATCHED: &str = "in/";

/// The number of steps that change keys.
const STEPS: u8 = 8;

/// A sound member applies a write within this time, in most weather.
const APPLIED_WITHIN: Duration = Duration::from_secs(1);

/// A change as its writer has seen it.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Change {
    key: Bytes,
    value: Bytes,
    previous: Option<Bytes>,
}

pub(super) async fn replay_changes(round: &Round) -> Checked {
    let name = round.name.to_lowercase();
    let space = round.client.namespace(name.clone());
    let from = Cursor::at(space.put("out/first", "").await?.revision);
    let mut changes = change_keys(round, &space).await?;

    // The erasure takes the values that are no longer current.
    let erased = Bytes::from(format!("{WATCHED}0"));
    let erases = rand::random_ratio(1, 3);
    if erases {
        space.purge_key_history(erased.clone()).await?;
        await_all_members(round, round.client.revision().await?).await?;
    }

    let options = WatchOptions {
        namespace: name.clone(),
        target: match rand::random_ratio(1, 3) {
            true => WatchTarget::Key(erased.clone()),
            false => WatchTarget::Prefix(WATCHED.into()),
        },
        start: Start::At(from),
        previous: rand::random(),
        keys_only: rand::random_ratio(1, 4),
        resync: false,
    };
    changes.retain(|it| options.target != WatchTarget::Key(erased.clone()) || it.key == erased);

    // A member may have restarted, and may then know only the history of the namespace.
    pause(2000).await;
    match follow(round, options.clone(), &changes).await {
        Ok(()) if erases && !options.keys_only && has_overwritten(&changes, &erased) => {
            return Err(Stop::Wrong("a watch shows an erased value".to_owned()));
        }
        Err(Ended::Compacted) if erases && !options.keys_only => {}
        Err(Ended::Compacted) => return Err(Stop::Unsure("the changes are gone".to_owned())),
        Err(Ended::Stopped(stop)) => return Err(stop),
        Ok(()) => {}
    }

    round.client.delete_namespace(name).await?;
    Ok(())
}

/// Ends the round unless each member soon applies a revision. One that is cut off serves watches from its past.
async fn await_all_members(round: &Round, revision: u64) -> Checked {
    sleep(APPLIED_WITHIN).await;
    for member in &round.members {
        let status = round.client.status_of(member, APPLIED_WITHIN).await;
        if !status.is_ok_and(|it| it.applied >= revision) {
            return Err(Stop::Unsure(format!("{member} lags")));
        }
    }
    Ok(())
}

/// Returns whether a key has had a value that is not empty, and is no longer current.
fn has_overwritten(changes: &[Change], key: &Bytes) -> bool {
    let mut previous = changes
        .iter()
        .filter(|it| it.key == key)
        .flat_map(|it| &it.previous);
    previous.any(|value| !value.is_empty())
}

/// Changes a few keys, some of them in one revision. Returns the changes of those that are watched.
async fn change_keys(round: &Round, space: &Namespace) -> Checked<Vec<Change>> {
    let mut changes = Vec::new();
    for step in 0..STEPS {
        if rand::random_ratio(1, 4) {
            let keys = (0..3).map(|number| format!("{WATCHED}new/{step}/{number}"));
            let name = round.name.to_lowercase();
            put_many(&round.client, &name, keys.clone(), Lifetime::Default).await?;
            changes.extend(keys.map(|key| Change {
                key: key.into(),
                value: Bytes::new(),
                previous: None,
            }));
            continue;
        }

        // The larger size pushes the changes out of a small memory.
        let key = Bytes::from(format!("{WATCHED}{}", rand::random_range(0..2)));
        let value = Bytes::from(vec![step + 1; if rand::random() { 40_000 } else { 40 }]);
        let previous = space
            .put(key.clone(), value.clone())
            .previous()
            .await?
            .previous;
        let previous = previous.map(|entry| entry.value);
        changes.push(Change {
            key,
            value,
            previous,
        });

        space.put("out/beside", "").await?;
    }
    Ok(changes)
}

/// Why a watch has not shown all changes.
enum Ended {
    Compacted,
    Stopped(Stop),
}

impl From<Stop> for Ended {
    fn from(stop: Stop) -> Self {
        Self::Stopped(stop)
    }
}

/// Expects the changes in their order. Now and then, a new watch continues at the cursor of the last one.
async fn follow(round: &Round, mut options: WatchOptions, changes: &[Change]) -> Result<(), Ended> {
    let mut watch = round.client.watch(options.clone());
    for expected in changes {
        let event = match watch.next().await {
            Ok(WatchItem::Event(event)) if event.kind == EventKind::Put => event,
            Ok(other) => return Err(Stop::Wrong(format!("a watch gets {other:.100?}")).into()),
            Err(Error::Compacted { .. }) => return Err(Ended::Compacted),
            Err(error) => return Err(Stop::from(error).into()),
        };

        let previous = event.previous.map(|it| it.value);
        let has_values =
            event.value == expected.value && (!options.previous || previous == expected.previous);
        let (key, revision) = (&event.key, event.revision);
        require(
            key == &expected.key && (options.keys_only || has_values),
            format_args!("{options:?} gets a wrong change of {key:?} at {revision}"),
        )?;

        if rand::random_ratio(1, 3) {
            let cursor = watch
                .cursor()
                .ok_or(Stop::Wrong("a watch has no cursor".to_owned()))?;
            options.start = Start::At(cursor);
            watch = round.client.watch(options.clone());
        }
    }
    Ok(())
}
