//! `raftctl put`: stores one value.
//!
//! The write is one request, [`Client::put_typed`](common::Client::put_typed). The rest of this file finds the value,
//! and tells the user about effects that they may not have meant. That advice never changes what is stored.

use std::{
    ffi::OsStr,
    io::{self, IsTerminal},
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
    slice,
};

use bytes::Bytes;
use common::{
    protocol::TypedPut,
    types::{Condition, Lifetime, Put, PutReply, ValueType},
};

use super::{
    Invocation,
    advisers::{Advisers, Outcome},
    get::previous,
    undo::loss,
};
use crate::{
    args::{ConditionArgs, KeyArgs, LifetimeArgs, bytes},
    operations::types::lookout::Change,
    output::{
        Failure, Hint, Record, Value, command, hint,
        shell::{option, subcommand},
        text::quote,
    },
    system::input,
};

const DETAILS: &str = "\
A value is stored exactly as given; a pipe's last newline is part of it. It may begin with a \
dash. In a script, use --value=TEXT, which is safe for any text. @FILE is text, too: --file \
reads a file.

Without --type, the value is a string, even 5 or false. --type json stores a number, a boolean or \
null for `export --nested` and the Python package. --type text keeps a JSON object a string, for \
that package and for TYPE in Redis. A note tells if the key loses its type.

A put removes the TTL or lease of the key, also with a condition, and a note says so. --keep-ttl \
changes only the value.

If a condition does not hold, nothing is written and the exit code is 4. The error shows the \
key's current version and revision. --if-revision 0 is the same as --if-absent.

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
    /// Type of the value: text, json or hash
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
    /// Returns the request that stores `value`.
    fn request(&self, value: Bytes) -> TypedPut {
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
        TypedPut {
            put,
            value_type: self.value_type,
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
    let request = args.request(value);

    let client = invocation.connect_for(&args.at).await?;

    // Warn before a put replaces a collection by accident. A put with a condition names what it expects, and one with
    // --prev fails on a collection, so neither needs the warning.
    if request.put.condition.is_none() && !request.put.previous {
        loss::warn_of_overwrite(namespace, key, &client, invocation).await;
    }

    // Write. The advisers send their reads first, and the write follows without waiting, which saves a round trip.
    // On the member's own machine, a round trip costs little, so they read afterwards, and skip a namespace that the
    // write has just created. But a put that expects the key always reads first, because only a history could show a
    // removed TTL afterwards.
    let expects_key = !matches!(request.put.condition, None | Some(Condition::Absent));
    let reads_first = expects_key || !invocation.is_local();
    let mut advisers = Advisers::new(&client, invocation);
    if reads_first {
        advisers.look_out(namespace, slice::from_ref(key)).await;
    }
    let reply = client.put_typed(request.clone()).await?;
    if !reads_first && !reply.namespace_created {
        advisers.look_out(namespace, slice::from_ref(key)).await;
    }

    // Print the result, and then the notes on what else the write has changed.
    let confirm = || {
        if reply.namespace_created {
            note_swallowed_input(args, invocation);
        }
        if let Some(file) = args.file_after_at_sign() {
            invocation.output.remark(unread_file(args, file, &reply));
        }
        invocation.output.done(&args.record(&reply))
    };
    let outcome = Outcome {
        namespace,
        has_created_namespace: reply.namespace_created,
        changes: vec![Change::put(request, reply.version)],
        ..Outcome::default()
    };
    advisers.conclude(reply.revision, &[outcome], confirm).await
}

/// Fails if the value does not have the type that `--type` names.
fn check_type(args: &Args, value: &Bytes) -> Result<(), Failure> {
    let Some(wanted) = args.value_type.filter(|wanted| !wanted.admits(value)) else {
        return Ok(());
    };

    let advice = match args.file_after_at_sign() {
        Some(file) => format!("to read the file, use{}", option("file", file)),
        None => "correct the value, or omit --type".to_owned(),
    };
    let message = format!("the value is not {}", wanted.description());
    Err(Failure::usage(message, advice))
}

/// Returns the note for a put that has stored `@FILE` as text. Its command stores the contents instead.
fn unread_file(args: &Args, file: &[u8], reply: &PutReply) -> Hint {
    // The second put keeps what the first one has set. It needs a new condition, because the key has changed.
    let mut options = option("file", file);
    if let Some(value_type) = args.value_type {
        options += &option("type", value_type.as_str());
    }
    if args.keep_ttl || args.lifetime.lifetime().is_some() {
        options += " --keep-ttl";
    }
    if args.if_absent || args.condition.condition().is_some() {
        options += &option("if-revision", reply.revision.to_string());
    }

    let KeyArgs { namespace, key } = &args.at;
    let stored = quote([b"@", file].concat());
    hint![
        format!("the value is the text {stored}; "),
        command(subcommand("put", &[namespace.as_bytes(), key], &options)),
        " stores the contents of the file"
    ]
}

/// Notes that the value came from stdin, if it did.
///
/// etcdctl takes `put KEY VALUE`. Here those words are a namespace and a key, so the value is read from stdin. In a loop
/// that reads lines, the first put then swallows all other lines.
fn note_swallowed_input(args: &Args, invocation: &Invocation) {
    let has_value = args.value.is_some() || args.text.is_some() || args.file.is_some();
    if has_value || !input::is_offered() {
        return;
    }

    let (namespace, key) = (quote(&args.at.namespace), quote(&args.at.key));
    invocation.output.note(hint![
        format!("{namespace} is the namespace and {key} the key, so the value is all of standard input; "),
        "to give a value, use ",
        command("put NS KEY VALUE")
    ]);
}

/// Reads all of stdin.
async fn read_stdin(invocation: &Invocation) -> Result<Bytes, Failure> {
    let value = input::open(None)?.read("value").await?;

    // An empty value is allowed, but it gets a note, because the command before the pipe may have failed.
    if value.is_empty() {
        let note = "standard input is empty, so the value is empty";
        invocation.output.note(note);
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
    match &args.value {
        Some(dash) if dash == "-" => return read_stdin(invocation).await,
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
        return read_stdin(invocation).await;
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
