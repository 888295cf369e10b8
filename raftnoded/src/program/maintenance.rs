//! The commands `init`, `restore` and `recover`, which prepare the data directory of a cluster of
//! one.
//!
//! They store the given settings as a start would, and repeat them in the command that starts the member.

use std::{
    fmt::Write as _,
    io::{self, BufWriter, IsTerminal},
    net::ToSocketAddrs,
    path::Path,
};

use clap::Args;
use common::json::time::date_in_seconds;
use raftnoded_base::{
    process::{
        failure::{Failure, REJECTED, SETTINGS},
        private_file, shell,
    },
    tls::{self, ca::AuthorityFile},
};
use tokio::runtime::Builder;

use super::{
    offline::{
        Bump, Draft, Outcome, Recovery, Source, Wanted, Workplace, extract, init, init_beyond,
        remember, restore, resume_recovery, salvage, salvage_backup, salvage_schedule,
    },
    print, print_error,
    source::SourceArguments,
    survivors::{Comparison, place},
};
use crate::{
    config::{Config, Options, host_name, invalid},
    data_dir::{identity::OwnAddresses, open::check_store},
};

// Each paragraph is one line, so that clap can wrap it.
pub(super) const INIT_DETAILS: &str = "\
Run it on one machine. It prints the command that starts the member, with the settings that you give. Then \
`raftctl members invite` prints the command for each other machine.

The cluster is secured, with TLS and tokens, if other machines can reach it. On a loopback address it is open, \
unless you start it with --ca.";

pub(super) const CA_DETAILS: &str = "\
Copy the file to each member of --peers and start it with --ca FILE. Keep the file secret: with it, anybody can \
pretend to be a member of the new cluster. Delete it when the cluster runs.";

const RESTORE_DETAILS: &str = "\
Run it on one machine, and let the others join with new data directories. A restore on each machine would \
create a cluster on each. The command that starts the member gets the other settings.

The backup is verified before anything is written. The new cluster has a new id, and members of the old one \
cannot take part. Its revisions come from the date, so check the clock first. They are higher than all earlier \
ones, and watchers must read again. Backup schedules are paused until `raftctl backup schedule resume NAME`. \
Old tokens no longer work, \
unless you give --ca with the old tls/ca.key.

A backup that exceeds --max-memory needs --store rocksdb. A pipe or a large replay needs room for a second copy. \
Only --latest and --before replay a kept log. If the command is interrupted, repeat it.

A URL takes credentials from the environment, as for `raftctl backup schedule`.";

const EXTRACT_DETAILS: &str = "\
Use it to bring back one namespace into a running cluster. A large namespace needs room in $TMPDIR or \
else in --data-dir, and the replay of a log needs it for all namespaces.

Keys have the TTL that is left today, and those that have expired are omitted. With --keep-expired, they have the \
TTL that was left at the time of the backup.

Leases and locks belong to the old cluster. A key of a lease gets the time that its lease had left as a TTL. So the \
key of a lock or an election is printed, but holds nothing after an import. A Redis lock is only a key with a TTL, \
so it blocks again until that ends.

FILE may also be the data directory of a stopped member, even a damaged one. It is not changed. If anything in it \
is unreadable, the command prints the rest, names what is lost, and exits with 3. --salvage does the same for a \
backup, or with --latest or --before for a base and its log. It may need room for all namespaces.";

const RECOVER_DETAILS: &str = "\
Only for a cluster that has lost most of its members for good. If a majority can return, start it instead. \
The command asks the other members, also at the addresses in --peers and --join. It refuses while a majority \
answers, or one of them has more data or was already recovered. It also refuses a new member without data. \
Without --confirm, it shows the date of the last write and what may be lost, and changes nothing. On a terminal \
it then asks for confirmation. The old files are kept beside the directory, or in it if it is a mount point.

If several members survive, recover only the one with the most data. The command compares this member with those \
that run. Otherwise look at each: the last log entry with the highest term wins, and among those the highest index. \
Then let the others join with new data directories.";

#[derive(Args)]
#[command(after_help = EXTRACT_DETAILS)]
pub(super) struct ExtractArguments {
    #[command(flatten)]
    source: SourceArguments,

    /// Namespace to print
    #[arg(long, value_name = "NS")]
    namespace: String,
    /// Print its settings, too; `raftctl import` creates the namespace with them
    #[arg(long)]
    settings: bool,
    /// Skip the damaged parts of a backup or its log, instead of refusing it
    #[arg(long)]
    salvage: bool,
    /// Print the keys whose TTL has ended since the backup, too
    #[arg(long)]
    keep_expired: bool,
}

#[derive(Args)]
#[command(after_help = RESTORE_DETAILS)]
pub(super) struct RestoreArguments {
    #[command(flatten)]
    source: SourceArguments,

    /// List the backups, periods and clusters below the URL
    #[arg(long, group = "choice")]
    pub(super) list: bool,

    /// Keep the keys whose TTL has ended since the backup
    #[arg(long)]
    keep_expired: bool,

    /// Add at least this to the revision of the backup [default: the date decides]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    bump_revision: Option<u64>,
}

#[derive(Args)]
pub(super) struct InitArguments {
    /// Start beyond this revision, to replace an etcd that has reached it
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    bump_revision: Option<u64>,
}

#[derive(Args)]
#[command(after_help = RECOVER_DETAILS)]
pub(super) struct RecoverArguments {
    /// Create the new cluster. NAME is the name of the survivor
    #[arg(long, value_name = "NAME")]
    confirm: Option<String>,

    /// Add at least this to the revision of the survivor [default: the date decides]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    bump_revision: Option<u64>,
}

/// Writes a new CA to a file.
pub(super) fn write_authority(path: &Path) -> Result<(), Failure> {
    if path.exists() {
        let message = format!("{} already exists; choose another file", path.display());
        return Err(Failure::new(SETTINGS, message));
    }
    let authority = AuthorityFile::generate().map_err(|error| Failure::new(1, error))?;
    private_file::replace(path, &authority.0)
}

/// Runs `raftnoded ca new`.
pub(super) fn create_authority(path: &Path) -> Result<(), Failure> {
    write_authority(path)?;
    let file = path.to_string_lossy();
    print(&format!(
        "created {}\ncopy it to each member, and start each with {}\n",
        shell::quoted(&file),
        shell::flag("ca", &file),
    ));
    Ok(())
}

/// A restore and a recovery pause the schedules. Nobody should find that out when they need a backup.
const PAUSED: &str =
    "backup schedules are paused; `raftctl backup schedule resume NAME` continues one\n";

/// Rejects settings that name other members.
pub(super) fn check(config: &Config) -> Result<(), Failure> {
    let given = [
        ("peers", config.peers.is_some()),
        ("join", config.join.is_some()),
        ("wait", config.wait),
    ];
    match given.into_iter().find(|(_, given)| *given) {
        Some((setting, _)) => Err(invalid(
            setting,
            "this command creates a new cluster of one member. Run it on one machine only, without this \
             setting, and start the other members with new data directories and --join",
        )),
        None => Ok(()),
    }
}

/// Returns the given settings as flags for the shell.
fn settings(given: &Options, directory: &Path, name: &str) -> String {
    let mut flags = vec![shell::data_dir(directory), shell::flag("name", name)];
    let others = Options {
        data_dir: None,
        database: None,
        name: None,
        // A cluster of one needs no token, and it is secret.
        token: None,
        ..given.clone()
    };
    for (setting, value) in toml::Table::try_from(others).unwrap_or_default() {
        flags.push(match value {
            toml::Value::Boolean(true) => format!("--{setting}"),
            toml::Value::String(text) => shell::flag(&setting, &text),
            other => format!("--{setting} {other}"),
        });
    }
    flags.join(" ")
}

fn has_address(given: &Options) -> bool {
    let addresses = [
        &given.ip,
        &given.listen,
        &given.advertise,
        &given.peer_listen,
        &given.peer_advertise,
    ];
    addresses.iter().any(|address| address.is_some())
}

/// Reads the file of `--ca`. A wrong one must fail before the cluster is created.
fn given_authority(config: &Config) -> Result<Option<AuthorityFile>, Failure> {
    let read = config.ca.as_ref().map(|it| tls::read_authority(it, &[]));
    Ok(read.transpose()?.map(|(_, file)| file))
}

/// Stores the given settings in the data directory of a new cluster.
fn store_settings(
    data_dir: &Path,
    given: &Options,
    config: &Config,
    authority: Option<&AuthorityFile>,
) -> Result<(), Failure> {
    let lasting = config.lasting.replaced_by(given);
    let addresses = has_address(given).then(|| config.addresses());
    remember(data_dir, addresses, &lasting, authority)
}

/// Adds the addresses of the survivor's `last` start, unless the user has chosen some.
fn with_addresses(mut all: Options, last: Option<OwnAddresses>) -> Options {
    if let Some(last) = last.filter(|_| !has_address(&all)) {
        (all.listen, all.advertise) = (Some(last.listen), last.advertise);
        (all.peer_listen, all.peer_advertise) = (Some(last.peer_listen), last.peer_advertise);
    }
    all
}

/// Adds addresses that other machines can reach, unless the user has chosen some. On the default address, the
/// cluster would be open, and no other machine could join.
fn reachable(given: &Options, host: impl FnOnce() -> String) -> Option<Options> {
    (given.listen.is_none() && given.ip.is_none() && given.insecure != Some(true)).then(|| {
        Options {
            listen: Some("0.0.0.0:7420".to_owned()),
            advertise: given
                .advertise
                .clone()
                .or_else(|| Some(format!("{}:7420", host()))),
            ..given.clone()
        }
    })
}

/// Returns the host name if it resolves. Otherwise, not even clients on this machine could use it.
fn own_host() -> String {
    let name = Some(host_name()).filter(|name| (name.as_str(), 0).to_socket_addrs().is_ok());
    name.unwrap_or_else(|| "127.0.0.1".to_owned())
}

/// Prints the command that starts a new cluster. Nobody has asked for `advised` addresses, so they are not stored.
fn print_start(given: &Options, advised: Option<&Options>, config: &Config, name: &str) {
    let settings = settings(advised.unwrap_or(given), &config.data_dir, name);
    print(&format!("start it: raftnoded {settings}\n"));
    let Some(advised) = advised else { return };
    print("the first start needs these settings, and later ones remember them\n");
    if let (Some(address), None) = (&advised.advertise, &given.advertise) {
        print(&format!(
            "if other machines cannot reach this one at {address}, give its IP address to --advertise\n"
        ));
    }
}

pub(super) fn run_init(
    arguments: &InitArguments,
    given: &Options,
    config: &Config,
) -> Result<(), Failure> {
    let name = config.name.as_ref().unwrap_or(&config.default_name);
    let authority = given_authority(config)?;
    let (identity, cluster_id) = match arguments.bump_revision {
        None => init(&config.data_dir, name, config.store)?,
        bump => init_beyond(&config.data_dir, name, config.store, Bump::now(bump))?,
    };
    store_settings(&config.data_dir, given, config, authority.as_ref())?;
    print(&format!(
        "created the cluster {cluster_id:032x} with one member, {}, in {}\n",
        identity.name,
        config.data_dir.display(),
    ));
    let advised = reachable(given, own_host);
    print_start(given, advised.as_ref(), config, &identity.name);
    if advised.is_some() || config.closed {
        let local = shell::local(&config.data_dir);
        print(&format!(
            "then add a member: raftctl {local} members invite\n"
        ));
    } else {
        print("with these settings, the cluster is open: it has no TLS, users or tokens\n");
    }
    Ok(())
}

pub(super) fn run_extract(arguments: &ExtractArguments, given: &Options) -> Result<(), Failure> {
    let source = &arguments.source;
    let path = Path::new(&source.place);

    // The volume of a container may be the only place that it can write. A damaged directory must not change.
    let volume = given
        .data_dir
        .clone()
        .filter(|it| it.canonicalize().ok() != path.canonicalize().ok());
    let workplace = Workplace([std::env::temp_dir()].into_iter().chain(volume).collect());
    let wanted = Wanted {
        namespace: &arguments.namespace,
        has_settings: arguments.settings,
        keeps_expired: arguments.keep_expired,
        workplace: &workplace,
    };
    let mut output = BufWriter::new(io::stdout().lock());

    // A data directory may also hold backups.
    let is_data_dir = ["identity.toml", "wal"]
        .iter()
        .any(|name| path.join(name).exists());
    if source.choice().is_none() && is_data_dir {
        return salvage(path, wanted, &mut output);
    }

    let found = match source.find(Some(wanted.namespace), arguments.salvage, &workplace)? {
        Outcome::Broken(broken) if arguments.salvage => {
            return salvage_schedule(broken, wanted, &mut output);
        }
        outcome => outcome.found()?,
    };
    if source.choice().is_some() {
        print_error(&found.describe());
    }
    print_error(&found.omitted);

    // A replay has verified all that it has read.
    match arguments.salvage && !matches!(found.source, Source::Replayed { .. }) {
        true => salvage_backup(&found.source, wanted, &mut output),
        false => extract(&found.source, wanted, &mut output),
    }
}

/// Prints the backups and the periods below a URL. Scripts read those lines, so the clusters go to stderr.
pub(super) fn list(arguments: &RestoreArguments) -> Result<(), Failure> {
    let (lines, clusters) = arguments.source.list()?;
    print(&lines);
    print_error(&clusters);
    Ok(())
}

pub(super) fn run_restore(
    arguments: &RestoreArguments,
    given: &Options,
    config: &Config,
) -> Result<(), Failure> {
    let name = config.name.as_ref().unwrap_or(&config.default_name);
    let (store, authority) = (config.store.unwrap_or_default(), given_authority(config)?);
    check_store(store)?;
    let draft = Draft::begin(&config.data_dir, arguments.source.local_path())?;

    // Find the state.
    let workplace = Workplace(vec![draft.workplace(), std::env::temp_dir()]);
    let mut found = arguments.source.find(None, false, &workplace)?.found()?;
    found.source = found.source.buffered(&draft.workplace())?;
    let description = found.describe();

    // Create the cluster.
    let bump = Bump::now(arguments.bump_revision);
    let restored = restore(
        &found.source,
        &draft,
        name,
        store,
        config.max_memory.0,
        bump,
        arguments.keep_expired,
    )?;
    drop(found.source);
    // A closed cluster stays closed.
    let mut given = Options {
        insecure: given.insecure.filter(|_| !restored.closed),
        ..given.clone()
    };
    store_settings(&draft.new_files(), &given, config, authority.as_ref())?;
    draft.commit()?;

    // Say what was restored, and what comes next.
    print(&description);
    print(&bump.warning(restored.saved));
    if restored.may_fall {
        print(
            "note: if raftnode 0.3 has restored or recovered the cluster since this backup, its revisions had 16 \
             digits. If clients remember those, start over with --bump-revision and one of them\n",
        );
    }
    print(&format!(
        "restored {} records ({} bytes) of cluster {:032x} at revision {} into {}\n\
         new cluster {:032x}, its revisions are beyond {}; its one member is {name}, id 1\n",
        restored.records,
        restored.bytes,
        restored.from,
        restored.saved.map_or(0, |saved| saved.index),
        config.data_dir.display(),
        restored.cluster_id,
        restored.beyond,
    ));
    // On an address that others can reach, an open cluster would become closed.
    let is_closed = restored.closed || config.closed;
    let advised = reachable(&given, own_host).filter(|_| is_closed);
    let is_local = advised.is_none() && given.listen.is_none() && given.ip.is_none();
    if is_local {
        given.listen = Some(config.addresses().listen);
    }
    print_start(&given, advised.as_ref(), config, name);
    if is_local {
        print(
            "only this machine can reach that address; for others, change --listen, and give --insecure to keep \
             the cluster open\n",
        );
    }
    print(PAUSED);
    print("values that were erased and rights that were revoked since the backup are back\n");
    let local = shell::local(&config.data_dir);
    if restored.closed {
        let unless = match given.ca {
            Some(_) => "unless --ca has the CA of the old cluster",
            None => "unless the first start has --ca with tls/ca.key of an old member",
        };
        print(&format!(
            "old tokens no longer work, {unless}\n\
             `raftctl {local} token ls` lists them until you remove them with `raftctl {local} token rm ID`\n\
             users keep their rights; if needed, create a token for each user: \
             raftctl {local} token new USER\n",
        ));
    } else if is_closed {
        print(&format!(
            "the old cluster was open, but these settings secure the new one; create an administrator: \
             raftctl {local} user add root admin\n"
        ));
    }
    print_error(&found.omitted);
    Ok(())
}

pub(super) fn run_recover(
    arguments: &RecoverArguments,
    given: &Options,
    config: &Config,
) -> Result<(), Failure> {
    if let Some(kept) = resume_recovery(&config.data_dir)? {
        print(&format!(
            "completed the interrupted recovery of {}\nthe old directory is kept as {}\n",
            config.data_dir.display(),
            kept.display(),
        ));
        return Ok(());
    }
    let runtime = Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Failure::new(1, error))?;
    let examined = Recovery::examine(&config.data_dir, config.name.as_deref(), config.store);
    let recovery = runtime.block_on(examined)?;
    let bump = Bump::now(arguments.bump_revision);
    print(&describe(&recovery, bump.beyond(recovery.salvaged.last)?));
    print(&bump.warning(recovery.salvaged.last));

    // Compare the survivor with the nodes that run.
    let name = recovery.identity.name.clone();
    let (family, foreign) = runtime.block_on(recovery.look_around(config.other_members(&name)))?;
    let members = recovery.salvaged.members.iter();
    let comparison = Comparison {
        name: &name,
        last: recovery.salvaged.last,
        has_data: recovery.has_data(),
        is_barred: recovery.membership.differs || recovery.membership.removed,
        voters: members.filter(|member| member.voter).count(),
        family: &family,
        foreign: &foreign,
    };
    if let Some(message) = comparison.objection() {
        if arguments.confirm.is_some() {
            return Err(Failure::new(REJECTED, message));
        }
        print(&format!("{message}\n"));
        return Ok(());
    }
    print(&comparison.text());

    match &arguments.confirm {
        Some(given) if *given == name => {}
        Some(given) => {
            let message = format!(
                "this is the directory of {name}, and {given:?} was given to confirm; nothing was \
                 changed"
            );
            return Err(Failure::new(SETTINGS, message));
        }
        None if io::stdin().is_terminal() && io::stderr().is_terminal() => {
            let typed = dialoguer::Input::<String>::new()
                .with_prompt(format!(
                    "Type {name} to create the new cluster, or Enter to cancel"
                ))
                .allow_empty(true)
                .interact_text();
            if typed.map_err(|error| Failure::new(1, error))? != name {
                return Err(Failure::new(1, "not confirmed; nothing was changed"));
            }
        }
        None => {
            let flag = arguments
                .bump_revision
                .map(|bump| format!(" --bump-revision {bump}"));
            print(&format!(
                "nothing was changed; to create the new cluster: raftnoded recover {}{} {}\n",
                settings(given, &config.data_dir, &name),
                flag.unwrap_or_default(),
                shell::flag("confirm", &name),
            ));
            return Ok(());
        }
    }

    let all = given.clone().or(config.lasting.options.clone());
    let start = with_addresses(all.clone(), recovery.identity.addresses.clone());
    let (cluster_id, beyond, kept) = recovery.create_cluster(bump)?;
    // The survivor keeps its CA.
    store_settings(&config.data_dir, &all, config, None)?;
    print(&format!(
        "recovered: new cluster {cluster_id:032x} in {}, its revisions are beyond {beyond}\n\
         the old directory is kept as {}\n\
         start it: raftnoded {}\n{PAUSED}",
        config.data_dir.display(),
        kept.display(),
        settings(&start, &config.data_dir, &name),
    ));
    Ok(())
}

/// Describes the survivor, and what recovering it means.
fn describe(recovery: &Recovery, beyond: u64) -> String {
    let (found, own) = (&recovery.salvaged, recovery.membership.node_id);
    let name = &recovery.identity.name;

    // List the other members, which the recovery gives up.
    let others: Vec<String> = found
        .members
        .iter()
        .filter(|member| member.id != own)
        .map(|member| {
            let kind = if member.voter { "" } else { ", learner" };
            let (name, address) = (&member.name, &member.peer_address);
            format!("{name} (id {}, {address}{kind})", member.id)
        })
        .collect();
    let others = match others.is_empty() {
        true => "no other member is known".to_owned(),
        false => others.join(", "),
    };

    let kept = match found.uncertain() {
        0 => "Nothing in the log is beyond the last known commit.".to_owned(),
        1 => "One log entry beyond the last known commit is kept. Its write may or may not have been \
              acknowledged.".to_owned(),
        count => format!(
            "{count} log entries beyond the last known commit are kept. The writes in them may or may \
             not have been acknowledged."
        ),
    };

    let lost_end = recovery.lost_end().map_or_else(String::new, |end| {
        format!(
            " (its log is damaged, and had reached {})",
            place(Some(end))
        )
    });

    let revision = found.last.map_or(0, |last| last.index);
    let last_write = match found.date.map(date_in_seconds) {
        Some(date) => format!("revision {revision}, {date}"),
        None => format!("revision {revision}, without a date"),
    };

    let mut text = String::new();
    let _ = write!(
        text,
        "member           {name}, id {own}, store {}\n\
         cluster          {:032x}\n\
         last write       {last_write}\n\
         given up         {others}\n\
         state on disk    {}\n\
         known committed  {}\n\
         last log entry   {}{lost_end}\n\n\
         What it means:\n\
         - {kept}\n\
         - Acknowledged writes that never reached {name} are lost. If another member survives whose last \
         log entry has a higher term or index, recover that one.\n\
         - Revocations and erasures may be lost, too, so repeat the latest ones.\n\
         - Once the new cluster is in use, the other members are rejected. They can join again with empty directories.\n\
         - Histories are kept, and large deletes and undos continue.\n\
         - Watchers of the old cluster must read again: revisions continue beyond {beyond}.\n\n\
         The command creates a new cluster of one, {name} with id 1, in this directory. It keeps the \
         old files.\n",
        recovery.identity.store,
        recovery.membership.cluster_id,
        place(found.applied),
        place(found.committed),
        place(found.last),
    );
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn init_advises_a_closed_cluster_and_keeps_a_chosen_address() {
        let directory = tempfile::tempdir().unwrap();
        init(directory.path(), "n1", None).unwrap();
        let mut given = Options {
            data_dir: Some(directory.path().to_owned()),
            ..Options::default()
        };
        assert!(
            Config::new(&reachable(&given, host_name).unwrap())
                .unwrap()
                .closed
        );
        given.listen = Some("127.0.0.1:1".to_owned());
        assert_eq!(reachable(&given, host_name), None);
    }

    #[test]
    fn settings_are_repeated_as_a_shell_reads_them() {
        let given: Options = toml::from_str(
            "name = 'x'\ninsecure = true\nauto-create-namespaces = false\nthreads = 2\n\
             log-level = \"it's debug\"",
        )
        .unwrap();
        assert_eq!(
            settings(&given, Path::new("/my data"), "n1"),
            r"--data-dir '/my data' --name n1 --auto-create-namespaces false --insecure --log-level 'it'\''s debug' --threads 2"
        );
    }
}
