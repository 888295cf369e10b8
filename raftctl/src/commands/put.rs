//! `raftctl put`: stores one value.
//!
//! The write is one request. Its reply has the facts for the notes.

use std::{
    ffi::OsStr,
    io::{self, IsTerminal},
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use common::{
    Error,
    protocol::{ReportedWrite, TypedPut},
    types::{Condition, Lifetime, Put, PutReply, ValueType},
};

use super::{Invocation, get::previous, notes, selection::Scope, undo::offer::Written};
use crate::{
    args::{ConditionArgs, KeyArgs, LifetimeArgs, bytes},
    mistakes::typo,
    operations::types::kind::is_yaml_scalar,
    output::{Failure, Record, Value, command, hint, shell::option, text::quote},
    system::input,
};

const DETAILS: &str = "\
A value is stored exactly as given, with a pipe's last newline. In a script, use --value=TEXT, which \
is safe for any text.

A key keeps its type, and a new one is a string, even 5 or false. --type json stores a number, a \
boolean or null for `export --nested` and the Python package.

A put removes the TTL or lease of the key, unless you give --keep-ttl. If a condition does not hold, \
nothing is written and the exit code is 4.

Plain output: REVISION, VERSION. With --prev, the previous entry follows as in `raftctl ls`.";

/// The arguments of `raftctl put`.
#[derive(clap::Args, Debug)]
#[command(after_help = DETAILS)]
pub(crate) struct Args {
    #[command(flatten)]
    pub(crate) at: KeyArgs,
    /// Value; - reads stdin. By default, read a pipe or prompt on a terminal
    #[arg(allow_negative_numbers = true, value_parser = bytes())]
    pub(crate) value: Option<Bytes>,
    /// Store exactly this text, even -, and never read stdin
    #[arg(long = "value", conflicts_with_all = ["value", "file"], allow_hyphen_values = true, value_parser = bytes())]
    text: Option<Bytes>,
    /// Read the value from a file
    #[arg(long, value_name = "FILE", conflicts_with = "value")]
    file: Option<PathBuf>,
    /// Type of the value: text, json or hash; by default, the key keeps its type
    #[arg(long = "type", value_name = "TYPE", value_parser = parse_type)]
    value_type: Option<ValueType>,
    #[command(flatten)]
    pub(crate) lifetime: LifetimeArgs,
    /// Keep the current TTL or lease of the key
    #[arg(long, group = "lifetime")]
    keep_ttl: bool,
    #[command(flatten)]
    condition: ConditionArgs,
    /// Write only if the key does not exist
    #[arg(long, group = "condition")]
    if_absent: bool,
    /// Print the previous entry
    #[arg(long)]
    prev: bool,
}

fn parse_type(name: &str) -> Result<ValueType, &'static str> {
    ValueType::from_name(name).ok_or("use text, json or hash")
}

impl Args {
    /// Returns whether the command line has the value, or says where it is.
    fn has_value(&self) -> bool {
        self.value.is_some() || self.text.is_some() || self.file.is_some()
    }

    /// Returns the request that stores `value`.
    fn request(&self, value: Bytes) -> ReportedWrite {
        // clap allows at most one option for the lifetime, and one for the condition.
        let lifetime = match self.keep_ttl {
            true => Lifetime::Keep,
            false => self.lifetime.lifetime().unwrap_or_default(),
        };
        let condition = match self.if_absent {
            true => Some(Condition::Absent),
            false => self.condition.condition(),
        };

        let put = Put {
            lifetime,
            condition,
            previous: self.prev,
            ..Put::new(&self.at.namespace, self.at.key.clone(), value)
        };
        ReportedWrite::Put {
            is_yaml_scalar: is_yaml_scalar(&put.value),
            typed: TypedPut {
                put,
                value_type: self.value_type,
            },
        }
    }

    /// Returns the name of the file if the value is `@FILE`, which curl and Consul would read, and that file exists.
    fn file_after_at_sign(&self) -> Option<&[u8]> {
        let name = self.value.as_ref()?.strip_prefix(b"@")?;
        let metadata = Path::new(OsStr::from_bytes(name)).metadata().ok()?;

        // `--file -` would read stdin instead of that file.
        (!metadata.is_dir() && name != b"-").then_some(name)
    }

    /// Returns what the command prints for a reply.
    fn record(&self, reply: &PutReply) -> Record {
        self.at
            .record()
            .field("revision", Value::Id(reply.revision))
            .field("version", reply.version)
            .extend(previous(&self.at.namespace, &reply.previous, self.prev))
    }
}

pub(crate) async fn run(args: &Args, invocation: &Invocation) -> Result<(), Failure> {
    let KeyArgs { namespace, key } = &args.at;

    // Find and check the value first, so that a wrong command line fails without a cluster.
    let value = read_value(args, invocation).await?;
    check_type(args, &value)?;

    let client = invocation.connect().await?;
    let report = client
        .write_reported(args.request(value))
        .await
        .map_err(explain)?;
    let reply = report.put()?;

    if reply.namespace_created {
        typo::note_created(namespace, &invocation.output);

        // etcdctl takes `put KEY VALUE`. Here those words are a namespace and a key, so in a loop that reads lines, the
        // first put swallows all other lines. The key may be a secret then.
        if !args.has_value() && input::is_offered() {
            let note = "the value is all of standard input; to give one, use ";
            invocation
                .output
                .note(hint![note, command("put NS KEY VALUE")]);
        }
    }
    invocation.output.done(&args.record(reply))?;
    invocation.output.flush()?;

    // A put has a way back only if it has replaced a collection.
    notes::print_losses(&report, invocation);
    if let Some(way_back) = report.ways_back.first() {
        let written = Written::at(Scope::new(namespace, Some(key), None), reply.revision);
        let is_obvious = false;
        written.print_way_back(way_back, is_obvious, invocation);
    }
    Ok(())
}

/// Fails if the value does not have the type that `--type` names.
fn check_type(args: &Args, value: &Bytes) -> Result<(), Failure> {
    match args.value_type.filter(|wanted| !wanted.admits(value)) {
        Some(wanted) => Err(Failure::usage(
            format!("the value is not {}", wanted.description()),
            "correct the value, or give another --type",
        )),
        None => Ok(()),
    }
}

/// Names the option for a value that does not fit the type of its key.
fn explain(error: Error) -> Failure {
    match error {
        Error::TypeMismatch { .. } => Failure::Api(error)
            .with_other_hint("correct the value, or add --type text to store it as a string"),
        error => error.into(),
    }
}

/// Reads all of stdin. It must not be empty, because the command before the pipe may have failed.
async fn read_stdin() -> Result<Bytes, Failure> {
    let value = input::open(None)?.read("value").await?;
    if value.is_empty() {
        return Err(Failure::usage(
            "standard input is empty",
            "use --value '' for the empty value, or --file - to accept an empty pipe",
        ));
    }
    Ok(value)
}

/// Returns the value to store: from the command line, a file, a pipe or a prompt.
async fn read_value(args: &Args, invocation: &Invocation) -> Result<Bytes, Failure> {
    // clap allows at most one of --value, --file and the argument.
    if let Some(text) = &args.text {
        return Ok(text.clone());
    }
    if let Some(file) = &args.file {
        return input::open(Some(file))?.read("value").await;
    }
    if let Some(file) = args.file_after_at_sign() {
        return Err(Failure::usage(
            "the value begins with @ and names a file",
            format!(
                "use{} to store its contents, or --value to store the text",
                option("file", file)
            ),
        ));
    }
    match &args.value {
        Some(dash) if dash == "-" => return read_stdin().await,
        Some(value) => return Ok(value.clone()),
        None => {}
    }

    // The command line has no value, so ask for one, or read a pipe. The prompt names the key and the namespace,
    // because the user may have meant `put KEY VALUE`.
    if io::stdin().is_terminal() {
        let (namespace, key) = (quote(&args.at.namespace), quote(&args.at.key));
        let prompt = format!("Value of {key} in the namespace {namespace}");
        if let Some(typed) = invocation.prompt.value(prompt).await? {
            return Ok(typed.into());
        }
    } else if input::is_offered() {
        return read_stdin().await;
    }

    Err(Failure::usage(
        "the value is missing",
        hint![
            "use ",
            command("put NS KEY VALUE"),
            " (\"\" is the empty value), --file, or a pipe; NS is a namespace, such as default"
        ],
    ))
}
