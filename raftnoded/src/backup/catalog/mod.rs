//! What a storage holds, derived from the names and sizes of its files.
//!
//! Listings, `health`, verification, retention, restores and salvage all ask this module, so they cannot disagree. For
//! example, these files are one [`Cluster`] with one [`Archive`], which can restore each revision from 10 to 29:
//!
//! ```text
//! CLUSTER/daily/20260101T030000Z-r10-n1.base-5d41402a.snap
//! CLUSTER/daily/log/00000000000000000019-from5-20260101T030010Z-0d41402a.log
//! CLUSTER/daily/log/00000000000000000029-from20-20260101T030020Z-7c10e5b3.log
//! ```
//!
//! Names cannot show damage within a file. A restore finds that, and `raftctl backup verify` does.

mod archive;

use std::{cmp::Reverse, collections::BTreeMap};

use common::protocol::Descent;

use super::{
    cluster_id,
    log::{self, LogFile},
    parse_file_name,
};

pub(crate) use archive::{Archive, Mark};

/// The clusters that have files below a URL.
#[derive(Debug, Default)]
pub(crate) struct Catalog {
    /// Ordered by id.
    pub(crate) clusters: Vec<Cluster>,
}

/// The files of one cluster.
#[derive(Clone, Debug)]
pub(crate) struct Cluster {
    /// The id in the path. Files that were copied elsewhere have none, and all those count as one cluster.
    pub(crate) id: Option<u128>,
    /// The files of each schedule, by the URL of its folder.
    pub(crate) archives: BTreeMap<String, Archive>,
}

impl Catalog {
    /// Sorts a listing, which has the path below `url` and the size of each file. It ignores files with other names.
    pub(crate) fn new(url: &str, listing: &[(String, u64)]) -> Self {
        let mut folders = BTreeMap::<&str, (Vec<_>, Vec<_>)>::new();
        for (path, bytes) in listing {
            let (folder, name) = split(path);
            let (schedule, folder_name) = split(folder);

            if let Some(backup) = parse_file_name(name, *bytes) {
                folders.entry(folder).or_default().0.push(backup);
            } else if let Some(file) = LogFile::parse(name, *bytes)
                && folder_name == log::FOLDER
            {
                folders.entry(schedule).or_default().1.push(file);
            }
        }

        // The URL itself may lead into the folder of a cluster.
        let id_in_url = url.rsplit('/').find_map(cluster_id);
        let mut clusters = BTreeMap::<_, BTreeMap<_, _>>::new();
        for (path, (backups, log)) in folders {
            let id = path.split('/').find_map(cluster_id).or(id_in_url);
            let folder_url = match path {
                "" => url.to_owned(),
                _ => format!("{url}/{path}"),
            };
            let archives = clusters.entry(id).or_default();
            archives.insert(folder_url, Archive::new(backups, log));
        }

        let clusters = clusters.into_iter();
        Self {
            clusters: clusters
                .map(|(id, archives)| Cluster { id, archives })
                .collect(),
        }
    }

    /// Returns the clusters that have existed before `cluster`, and from which it may have been restored.
    pub(crate) fn ancestors<'a>(&'a self, cluster: &Cluster) -> impl Iterator<Item = &'a Cluster> {
        let id = cluster.id;
        self.clusters.iter().filter(move |other| {
            id.zip(other.id).is_some_and(|(id, other)| {
                Descent::are_relatives(id, other)
                    && Descent::restored_at(other) < Descent::restored_at(id)
            })
        })
    }
}

impl Cluster {
    /// Returns the state with the highest revision that can be restored, and the URL of its schedule.
    pub(crate) fn newest(&self) -> Option<(Mark, &str)> {
        let archives = self.archives.iter();
        archives
            .filter_map(|(url, archive)| Some((archive.newest()?, url.as_str())))
            .max()
    }

    /// Returns its last write of which the storage has a trace. A gap in the log may precede it.
    pub(crate) fn last_write(&self) -> Option<Mark> {
        self.archives.values().filter_map(Archive::last_write).max()
    }

    /// Returns the state of its oldest backup.
    pub(crate) fn oldest(&self) -> Option<Mark> {
        let backups = self.archives.values().flat_map(|archive| &archive.backups);
        backups.map(Mark::of).min()
    }

    /// Returns the URL of the deepest folder that has all its schedules. If its folder was copied, only the copy with
    /// the last write counts.
    pub(crate) fn url(&self) -> &str {
        let archives = self.archives.iter();
        let latest =
            archives.max_by_key(|(url, archive)| (archive.last_write(), Reverse(url.len())));
        let home = latest.map(|(url, _)| self.folder_above(url));

        let urls = self.archives.keys().map(String::as_str);
        let mut urls = urls.filter(|url| Some(self.folder_above(url)) == home);
        let mut common = urls.next().unwrap_or_default();
        for url in urls {
            while !is_within(url, common) && !common.is_empty() {
                common = split(common).0;
            }
        }
        common
    }

    /// Returns the part of a URL up to the id of this cluster, or nothing if it has no id.
    fn folder_above<'a>(&self, url: &'a str) -> &'a str {
        let mut folder = url;
        while !folder.is_empty() && (self.id.is_none() || cluster_id(split(folder).1) != self.id) {
            folder = split(folder).0;
        }
        folder
    }
}

/// Returns whether a URL is a folder, or lies below it.
pub(crate) fn is_within(url: &str, folder: &str) -> bool {
    let rest = url.strip_prefix(folder);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Splits a path into its folder and its last name.
fn split(path: &str) -> (&str, &str) {
    path.rsplit_once('/').unwrap_or(("", path))
}

#[cfg(test)]
mod tests {
    use super::*;

    const BACKUP: &str = "20260101T030000Z-r10-n1.base-5d41402a.snap";
    const LOG: &str = "log/00000000000000000019-from5-20260101T030010Z-0d41402a.log";

    fn catalog(url: &str, paths: &[String]) -> Catalog {
        let listing = paths.iter().map(|path| (path.clone(), 1000));
        Catalog::new(url, &Vec::from_iter(listing))
    }

    #[test]
    fn files_are_sorted_by_cluster_and_schedule() {
        let (original, copy) = (7, Descent::descendant(7, 99));
        let paths = [
            format!("{original:032x}/daily/{BACKUP}"),
            format!("{original:032x}/daily/{LOG}"),
            format!("{original:032x}/weekly/{BACKUP}"),
            format!("mirror/{original:032x}/daily/{BACKUP}"),
            format!("{copy:032x}/log/{LOG}"),
            format!("old/{BACKUP}"),
            "notes.txt".to_owned(),
        ];
        let catalog = catalog("s3://b", &paths);
        let [unnamed, first, second] = &catalog.clusters[..] else {
            panic!("{catalog:?}");
        };

        assert_eq!((unnamed.id, unnamed.url()), (None, "s3://b/old"));
        assert_eq!(first.url(), format!("s3://b/{original:032x}"));
        let (newest, url) = first.newest().unwrap();
        assert!(newest.revision == 19 && url.ends_with("/daily"));

        // A log without a base restores nothing.
        assert_eq!(second.newest(), None);
        assert_eq!(second.last_write().unwrap().revision, 19);

        let ancestors = |cluster| Vec::from_iter(catalog.ancestors(cluster).map(|it| it.id));
        assert_eq!(ancestors(second), [Some(original)]);
        assert_eq!(ancestors(first), []);
    }

    #[test]
    fn the_url_may_name_the_cluster() {
        let url = format!("s3://b/{:032x}/daily", 7);
        let catalog = catalog(&url, &[BACKUP.to_owned(), LOG.to_owned()]);
        let cluster = &catalog.clusters[0];
        assert_eq!((cluster.id, cluster.url()), (Some(7), url.as_str()));
        assert_eq!(cluster.archives[&url].periods().len(), 1);
    }
}
