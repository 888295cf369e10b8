//! Generates storages with several clusters, restores, gaps and damage. What their catalog lists must be what a restore
//! gives.

use common::protocol::Descent;
use rand::seq::IndexedRandom;

use super::*;
use crate::backup::{Archive, Catalog, Cluster};

const REVISIONS: u64 = 50;

/// A cluster, and what has happened to its files.
struct Written {
    live: Live,
    /// Whether a byte of a file has changed, which the names do not show.
    has_hidden_damage: bool,
}

/// Lets a new cluster write a history into a storage, and then harms some of its files.
fn write(cluster: u128, root: &Arc<TempDir>, random: &mut StdRng) -> Written {
    let mut live = Live::new();
    (live.cluster, live.root) = (cluster, Arc::clone(root));

    let (mut files, mut shipped) = (Vec::new(), 0_u64);
    for revision in 1..=REVISIONS {
        live.write(Put::new(
            "default",
            format!("k{}", revision % 7),
            format!("{cluster}"),
        ));

        match random.random_range(0..30) {
            _ if revision == 5 => files.push(live.base()),
            0 | 1 => files.push(live.base()),
            2 => files.push(live.back_up(Kind::Plain, live.date)),
            // The schedule was paused, or its entries were purged.
            3 => shipped = revision,
            4..10 => {
                // A new leader may upload entries again.
                let again = random.random_range(0..12_u64).saturating_sub(8);
                files.push(live.ship(shipped.saturating_sub(again) + 1, revision));
                shipped = revision;
            }
            _ => {}
        }
    }

    let mut has_hidden_damage = false;
    let harmed = random.random_range(0..3);
    for file in files.sample(random, harmed) {
        match random.random_range(0..4) {
            0 | 1 => fs::remove_file(file).unwrap(),
            2 => fs::write(file, "").unwrap(),
            _ => {
                damage(file);
                has_hidden_damage = true;
            }
        }
    }
    Written {
        live,
        has_hidden_damage,
    }
}

fn is_listed(archive: &Archive, revision: u64) -> bool {
    let mut periods = archive.periods().into_iter();
    let mut backups = archive.sound(&[]).backups.into_iter();
    periods.any(|period| (period.from_revision..=period.to_revision).contains(&revision))
        || backups.any(|file| file.revision == revision)
}

/// Returns the revision that a restore from the folder of a cluster gives, and whether it warns. It must be a state that
/// this cluster has had.
fn restore(live: &Live, cluster: &Cluster, choice: Choice) -> Option<(u64, bool)> {
    let found = outcome(cluster.url(), choice)
        .and_then(Outcome::found)
        .ok()?;
    let (header, _) = state_machine::verify(found.source.open().ok()?).ok()?;
    let revision = header.applied.unwrap().index;
    assert_eq!(header.cluster_id, live.cluster);

    if let Source::Replayed { scratch, .. } = &found.source {
        let hash = state_machine::hash(&*scratch.engine).unwrap();
        assert_eq!(hash, live.hashes[&revision]);
    }

    let later = found.later_states(None, &command_line()).join("\n");
    let has_later = cluster.last_write().unwrap().revision > revision;
    assert_eq!(later.contains("the storage has later writes"), has_later);
    Some((revision, !found.warnings.is_empty()))
}

fn check_cluster(written: &Written, cluster: &Cluster, seed: u64) {
    let archive = cluster.archives.values().next().unwrap();

    for wanted in 1..=REVISIONS {
        let (listed, context) = (
            is_listed(archive, wanted),
            format!("seed {seed}, {wanted}: {archive:#?}"),
        );
        match restore(&written.live, cluster, before(wanted + 1)) {
            Some((revision, _)) if revision == wanted => assert!(listed, "{context}"),
            Some((revision, warns)) => {
                assert!(revision < wanted && warns, "{context}");
                assert!(!listed || written.has_hidden_damage, "{context}");
            }
            None => assert!(!listed || written.has_hidden_damage, "{context}"),
        }
    }

    // Writes beyond a gap make `--latest` fail, so that nobody takes the state before the gap for the last one.
    let newest = cluster.newest().map(|(mark, _)| mark.revision);
    let is_whole = newest == cluster.last_write().map(|mark| mark.revision);
    match restore(&written.live, cluster, Choice::Latest) {
        Some((revision, _)) => assert_eq!(Some(revision), newest, "seed {seed}"),
        None => assert!(
            !is_whole || written.has_hidden_damage,
            "seed {seed}: {archive:#?}"
        ),
    }
}

/// Checks that the folder above all clusters gives none of them in silence.
fn check_choice(url: &str, catalog: &Catalog, choice: Choice) {
    let said = match outcome(url, choice) {
        Ok(Outcome::Found(found)) => found.warnings.join("\n") + &found.describe(),
        Ok(Outcome::Broken(_)) => return,
        Err(failure) if failure.to_string().contains("several") => failure.to_string(),
        Err(_) => return,
    };
    for id in catalog.clusters.iter().filter_map(|cluster| cluster.id) {
        assert!(said.contains(&format!("cluster {id:032x}\n")), "{said}");
    }
}

#[test]
fn what_is_listed_is_what_a_restore_gives() {
    for seed in 0..8 {
        let (root, random) = (
            Arc::new(TempDir::new().unwrap()),
            &mut StdRng::seed_from_u64(seed),
        );
        let clusters = [CLUSTER, Descent::descendant(CLUSTER, 20), CLUSTER + 1];
        let count = random.random_range(1..=clusters.len());
        let written = Vec::from_iter(clusters[..count].iter().map(|id| write(*id, &root, random)));

        let folder = Folder::open(root.path().to_str().unwrap()).unwrap();
        let catalog = folder.catalog().unwrap();
        assert_eq!(catalog.clusters.len(), count);

        for cluster in &catalog.clusters {
            let written = written
                .iter()
                .find(|it| Some(it.live.cluster) == cluster.id);
            check_cluster(written.unwrap(), cluster, seed);
        }
        for choice in [Choice::Latest, before(3), before(7), before(30)] {
            check_choice(&folder.url, &catalog, choice);
        }
    }
}

#[test]
fn a_backup_of_another_cluster_is_skipped_in_a_named_folder_and_named_in_any_other() {
    let (mut own, mut other) = (Live::new(), Live::new());
    other.cluster += 1;
    own.put_until(10);
    other.put_until(20);
    let files = [&own, &other].map(|live| live.back_up(Kind::Plain, live.date));

    let copies = TempDir::new().unwrap();
    for file in &files {
        fs::copy(file, copies.path().join(file.file_name().unwrap())).unwrap();
    }
    let mixed = outcome(copies.path().to_str().unwrap(), Choice::Latest);
    assert!(mixed.and_then(Outcome::found).unwrap().warnings[0].contains("mixes backups"));

    fs::rename(&files[1], own.folder().join(files[1].file_name().unwrap())).unwrap();
    own.assert_warns(Choice::Latest, 10, "belongs to another cluster");
}
