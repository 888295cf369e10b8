//! Finds the states that a storage has after the chosen one, so that no restore leaves them in silence.
//!
//! They may lie outside the place that the user has named: in the log beside a backup, in another schedule, or in a
//! cluster that was restored from this one.

use common::protocol::Descent;

use super::{
    Choice, Folder,
    advice::{self, CommandLine},
    limit::Limit,
};
use crate::backup::{Catalog, Cluster, Mark, is_within};

/// The state that a command uses.
pub(super) struct Chosen<'a> {
    /// The folder of its schedule.
    pub(super) folder: &'a Folder,
    pub(super) mark: Mark,
    /// Whether the user has asked for an earlier moment.
    pub(super) is_deliberate: bool,
    /// A folder whose newest state was asked for. Only a cluster that still runs adds a later one there.
    pub(super) newest_in: Option<&'a str>,
}

/// Returns a sentence for each cluster that has a later state, with the command that uses it.
pub(super) fn later_states(chosen: &Chosen<'_>, command: &CommandLine) -> Vec<String> {
    let catalog = match surroundings(chosen.folder) {
        Ok(catalog) => catalog,
        Err(error) => {
            return vec![format!(
                "cannot tell whether the storage has later writes: {error}"
            )];
        }
    };

    let clusters = catalog.clusters.iter();
    clusters
        .filter_map(|cluster| later_in(cluster, chosen, command))
        .collect()
}

/// Lists the cluster of a schedule and its relatives, or only the schedule if it lies in no cluster's folder.
fn surroundings(schedule: &Folder) -> Result<Catalog, String> {
    let list = |folder: &Folder| folder.catalog().map_err(|failure| failure.to_string());
    let Some((id, root)) = schedule.cluster_id().zip(schedule.above_cluster()) else {
        // Such a folder may be the home of a user, so those in it are left alone.
        let archive = schedule.archive().map_err(|failure| failure.to_string())?;
        let archives = [(schedule.url.clone(), archive)].into();
        let clusters = vec![Cluster { id: None, archives }];
        return Ok(Catalog { clusters });
    };
    let folder_of = |id: u128| root.at(&format!("{}/{id:032x}", root.url));

    // The user may have the right to list only the named folder.
    let mut catalog = list(&folder_of(id)).or_else(|_| list(schedule))?;
    for other in root.clusters().unwrap_or_default() {
        if other != id && Descent::are_relatives(id, other) {
            catalog.clusters.extend(list(&folder_of(other))?.clusters);
        }
    }
    Ok(catalog)
}

fn later_in(cluster: &Cluster, chosen: &Chosen<'_>, command: &CommandLine) -> Option<String> {
    let is_own = cluster.archives.contains_key(&chosen.folder.url);

    let mut unseen = cluster.clone();
    let is_seen = |url: &String| chosen.newest_in.is_some_and(|seen| is_within(url, seen));
    unseen.archives.retain(|url, _| !is_seen(url));

    // Revisions of different clusters cannot be compared.
    let last = unseen.last_write()?;
    let is_later = match is_own {
        true => last.revision > chosen.mark.revision,
        false => last.date > chosen.mark.date,
    };
    if !is_later {
        return None;
    }

    let holder = match cluster.id.filter(|_| !is_own) {
        Some(id) => format!("the related cluster {id:032x} has"),
        None => "the storage has".to_owned(),
    };
    let lacks = format!(
        "{holder} later writes in its backups or its log, up to {last}. This state lacks them"
    );

    // `--latest` fails if a gap precedes the last write.
    let newest = cluster.newest().map(|(mark, _)| mark.revision);
    if is_own && newest <= Some(chosen.mark.revision) {
        let salvage = command.salvage_in(cluster.url(), Choice::Latest);
        return Some(format!("{lacks}, and no restore reaches them. {salvage}"));
    }

    // Damage that the names do not show may have led the user here. `--latest` would only lead back.
    if is_own && chosen.is_deliberate {
        return Some(format!(
            "{lacks}; `{}` shows them",
            advice::list(cluster.url())
        ));
    }

    let choice = match newest {
        Some(newest) if newest < last.revision => Choice::Before(Limit::Revision(newest + 1)),
        _ => Choice::Latest,
    };

    let condition = if command.is_restore() {
        ", given an empty data directory"
    } else {
        ""
    };
    let command = command.with_place(cluster.url(), choice);
    Some(format!(
        "{lacks}. This command gives the newest state{condition}: {command}"
    ))
}
