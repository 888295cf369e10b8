//! Chooses among the clusters in a storage, and describes them so that a person can tell them apart.
//!
//! A folder has only the id of its cluster. People know a cluster by its members and its data, and by whether it is a
//! copy. So a description reads the start of a backup:
//!
//! ```text
//! cluster 41c09a01d4e5b26f0cde5ce4a7f9d3b1
//!   origin   a restore or a recovery, related to cluster 9f2c5d…; that one took later writes
//!   members  trial (127.0.0.1:7420)
//!   keys     in its last backup: shop 1204, default 3
//!   newest   revision 3197500010417 of 2027-01-05T09:12:40Z
//! ```

use std::{cmp::Reverse, collections::BTreeSet, fmt::Write as _};

use common::protocol::Descent;
use raftnoded_base::process::failure::{DATA, Failure};
use raftnoded_raft::stored_members;
use raftnoded_state::state_machine;

use super::{
    Choice, Folder, Source,
    advice::{self, CommandLine},
};
use crate::backup::{Catalog, Cluster, Mark};

/// The most namespaces that a description names.
const NAMED_NAMESPACES: usize = 5;

/// Returns the only cluster that has the wanted state by the names of its files, and warnings about the others.
pub(super) fn choose<'a>(
    folder: &Folder,
    catalog: &'a Catalog,
    choice: Choice,
    command: &CommandLine,
) -> Result<(&'a Cluster, Vec<String>), Failure> {
    let limit = choice.limit();
    let has_state = |cluster: &&Cluster| {
        let mut backups = cluster.archives.values().flat_map(|it| &it.backups);
        backups.any(|file| limit.admits(Mark::of(file)))
    };
    let mut candidates = Vec::from_iter(catalog.clusters.iter().filter(has_state));

    // A log whose base is lost can still be salvaged.
    if candidates.is_empty() {
        let has_only_log = |cluster: &&Cluster| {
            let mut archives = cluster.archives.values();
            archives.any(|archive| limit.end_of_baseless_log(archive).is_some())
        };
        candidates.extend(catalog.clusters.iter().filter(has_only_log));
    }

    match candidates[..] {
        [] => Err(none(folder, catalog)),
        [chosen] => {
            let others = catalog.clusters.iter().filter(|it| it.id != chosen.id);
            let warn = |other: &Cluster| {
                format!(
                    "{} also has another cluster. It is not used, because it has no backup for {choice}:\n{}  folder   {}",
                    folder.url,
                    describe(folder, catalog, other),
                    other.url()
                )
            };
            let mut warnings = Vec::from_iter(others.map(warn));
            warnings.extend(mixed(folder, chosen));
            Ok((chosen, warnings))
        }
        _ => {
            let mut message = format!(
                "{} has backups of several clusters, so nothing was written; name the folder of one:",
                folder.url
            );
            for cluster in candidates {
                let description = describe(folder, catalog, cluster);
                let _ = write!(message, "\n\n{description}");
                message += &offer(folder, cluster, choice, command);
            }
            Err(Failure::new(DATA, message))
        }
    }
}

/// Returns the line with the command that chooses a cluster.
fn offer(folder: &Folder, cluster: &Cluster, choice: Choice, command: &CommandLine) -> String {
    // The files of this cluster may lie beside the folders of the others.
    let url = match cluster.newest() {
        Some((_, schedule)) if cluster.url() == folder.url => schedule,
        _ => cluster.url(),
    };
    match url == folder.url {
        true => format!("  name one of its files: `{}`", advice::list(url)),
        false => format!("  command  {}", command.with_place(url, choice)),
    }
}

fn none(folder: &Folder, catalog: &Catalog) -> Failure {
    let url = &folder.url;
    let oldest = catalog.clusters.iter().filter_map(Cluster::oldest).min();
    let message = match oldest {
        Some(oldest) => format!(
            "{url} has no such backup. The earliest has {oldest}, and `{}` shows all",
            advice::list(url)
        ),
        None => format!("{url} has no backup; check the URL, and that the storage is mounted"),
    };
    Failure::new(DATA, message)
}

/// Returns a warning if files without the id of a cluster in their path are from several. Only their headers tell.
fn mixed(folder: &Folder, cluster: &Cluster) -> Option<String> {
    if cluster.id.is_some() {
        return None;
    }

    let mut ids = BTreeSet::new();
    for (url, archive) in &cluster.archives {
        ids.extend(folder.at(url).clusters_of(&archive.backups));
    }

    let ids = Vec::from_iter(ids.iter().map(|id| format!("{id:032x}")));
    (ids.len() > 1).then(|| {
        format!(
            "{} mixes backups of the clusters {}, and this choice ignores that. Check that the cluster below is the \
             right one, or name a file: `{}`",
            folder.url,
            ids.join(" and "),
            advice::list(&folder.url)
        )
    })
}

/// Returns some lines about a cluster in the catalog of a folder.
pub(crate) fn describe(folder: &Folder, catalog: &Catalog, cluster: &Cluster) -> String {
    // The newest backup may be damaged.
    let mut backups =
        Vec::from_iter(cluster.archives.iter().flat_map(|(url, archive)| {
            archive.backups.iter().take(3).map(move |file| (url, file))
        }));
    backups.sort_by_key(|(_, file)| Reverse(file.revision));
    let mut sources = backups
        .iter()
        .map(|(url, file)| folder.at(url).source(&file.name));
    let portrait = sources.find_map(|source| Portrait::of(&source));

    let id = cluster.id.or(portrait.as_ref().map(|it| it.id));
    let mut text = match id {
        Some(id) => format!("cluster {id:032x}\n  origin   {}", origin(id)),
        None => format!("unknown cluster in {}", cluster.url()),
    };
    text += &ancestry(catalog, cluster);
    text += "\n";
    text += &portrait
        .map(|it| it.contents("in its last backup: "))
        .unwrap_or_default();

    let _ = match (cluster.newest(), cluster.last_write()) {
        (Some((newest, _)), Some(last)) if last.revision > newest.revision => writeln!(
            text,
            "  newest   {newest}; after a gap, its files continue to {last}"
        ),
        (Some((newest, _)), _) => writeln!(text, "  newest   {newest}"),
        (None, Some(last)) => writeln!(text, "  newest   no usable backup, but files up to {last}"),
        (None, None) => Ok(()),
    };
    text
}

fn origin(id: u128) -> &'static str {
    match Descent::restored_at(id) {
        0 => "an original",
        _ => "a restore or a recovery",
    }
}

/// Names the latest ancestor of a cluster. If that one ran on, the cluster has not replaced it, but was a trial.
fn ancestry(catalog: &Catalog, cluster: &Cluster) -> String {
    let ancestor = catalog
        .ancestors(cluster)
        .max_by_key(|it| it.last_write().map(|it| it.date));
    let Some((ancestor, id)) = ancestor.and_then(|it| Some((it, it.id?))) else {
        return String::new();
    };

    let dates = ancestor.last_write().zip(cluster.oldest());
    match dates.is_some_and(|(last, first)| last.date > first.date) {
        true => format!(
            ", related to cluster {id:032x}; that one took later writes, which this one lacks"
        ),
        false => format!(", related to cluster {id:032x}"),
    }
}

/// What the start of a backup tells about its cluster.
pub(crate) struct Portrait {
    id: u128,
    /// The name and the address of each member.
    members: Vec<(String, String)>,
    /// The name and the number of keys of each namespace, the largest first.
    namespaces: Vec<(String, u64)>,
}

impl Portrait {
    /// Returns `None` if the backup cannot be read. The command that needs it reports why.
    pub(crate) fn of(source: &Source) -> Option<Self> {
        let read = state_machine::namespaces_of_snapshot(source.open().ok()?);
        let (header, mut namespaces) = read.ok()?;
        namespaces.sort_by_key(|(_, keys)| Reverse(*keys));

        Some(Self {
            id: header.cluster_id,
            members: stored_members(&header.membership.unwrap_or_default()),
            namespaces,
        })
    }

    /// Returns some lines about the state, which is at `mark` if that is known.
    pub(crate) fn describe(&self, mark: Option<Mark>) -> String {
        let (id, contents) = (self.id, self.contents(""));
        let state = mark.map(|mark| format!("  state    {mark}\n"));
        let state = state.unwrap_or_default();
        format!(
            "cluster {id:032x}\n  origin   {}\n{contents}{state}",
            origin(id)
        )
    }

    /// Returns a line with the members, and one with the keys after a remark. The texts come from a file, so they are
    /// escaped.
    fn contents(&self, remark: &str) -> String {
        let members = self
            .members
            .iter()
            .map(|(name, address)| format!("{} ({})", name.escape_debug(), address.escape_debug()));

        let named = self.namespaces.iter().take(NAMED_NAMESPACES);
        let mut keys =
            Vec::from_iter(named.map(|(name, keys)| format!("{} {keys}", name.escape_debug())));
        if self.namespaces.len() > NAMED_NAMESPACES {
            let others = self.namespaces.len() - NAMED_NAMESPACES;
            keys.push(format!("and {others} more namespaces"));
        }

        let (members, keys) = (Vec::from_iter(members).join(", "), keys.join(", "));
        format!("  members  {members}\n  keys     {remark}{keys}\n")
    }
}
