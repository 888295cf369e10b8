//! `raftctl put`.

use std::{
    io::{self, IsTerminal},
    path::PathBuf,
    slice,
};

use bytes::Bytes;
use common::{
    protocol::TypedPut,
    types::{Condition, Lifetime, Put, ValueType},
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
    output::{Failure, Value, command, hint, text::quote},
    system::input,
};

const DETAILS: &str = "\
A value is stored exactly as given; a pipe's last newline is part of it. It may begin with a \
dash. In a script, use --value=TEXT, which is safe for any text.

Without --type, the value is a string, even 5 or false. --type json stores a number, a boolean or \
null for `export --nested` and the Python package. --type text keeps a JSON object a string, for \
that package and for TYPE in Redis. A note tells if the key loses its type.

If a condition does not hold, nothing is written and the exit code is 4. The error shows the \
key's current version and revision.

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
    lifetime: LifetimeArgs,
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

pub(crate) async fn run(args: &Args, invocation: &Invocation) -> Result<(), Failure> {
    let KeyArgs { namespace, key } = &args.at;
    let value = read_value(args, invocation).await?;
    let value_type = args.value_type;
    if let Some(wanted) = value_type.filter(|it| !it.admits(&value)) {
        return Err(Failure::usage(
            format!("the value is not {}", wanted.description()),
            "correct the value, or omit --type",
        ));
    }
    let client = invocation.connect_for(&args.at).await?;
    let keep = args.keep_ttl.then_some(Lifetime::Keep);
    let absent = args.if_absent.then_some(Condition::Absent);
    let put = Put {
        lifetime: args.lifetime.lifetime().or(keep).unwrap_or_default(),
        condition: args.condition.condition().or(absent),
        previous: args.prev,
        ..Put::new(namespace, key.clone(), value)
    };
    // The other forms either fail on a collection, or name what they expect.
    if put.condition.is_none() && !put.previous {
        loss::warn_of_overwrite(namespace, key, &client, invocation).await;
    }
    let typed = TypedPut { put, value_type };

    // On the member's machine, a round trip costs little. So the reads wait until the reply shows a need for them.
    let mut advisers = Advisers::new(&client, invocation);
    if !invocation.is_local() {
        advisers.look_out(namespace, slice::from_ref(key)).await;
    }
    let reply = client.put_typed(typed.clone()).await?;
    if invocation.is_local() && !reply.namespace_created {
        advisers.look_out(namespace, slice::from_ref(key)).await;
    }

    let record = args.at.record();
    let record = record
        .field("revision", Value::Id(reply.revision))
        .field("version", reply.version)
        .extend(previous(namespace, &reply.previous, args.prev));
    let outcome = Outcome {
        namespace,
        has_created_namespace: reply.namespace_created,
        changes: vec![Change::put(typed, reply.version)],
        ..Outcome::default()
    };
    let confirm = || {
        if reply.namespace_created {
            note_swallowed_input(args, invocation);
        }
        invocation.output.done(&record)
    };
    advisers.conclude(reply.revision, &[outcome], confirm).await
}

/// Notes that the value came from stdin. etcdctl takes `put KEY VALUE`, and in a loop, that swallows the rest of the input.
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

async fn read_stdin(invocation: &Invocation) -> Result<Bytes, Failure> {
    let value = input::open(None)?.read("value").await?;
    if value.is_empty() {
        // The command before the pipe may have failed.
        let note = "standard input is empty, so the value is empty";
        invocation.output.note(note);
    }
    Ok(value)
}

async fn read_value(args: &Args, invocation: &Invocation) -> Result<Bytes, Failure> {
    if let Some(text) = &args.text {
        return Ok(text.clone());
    }
    if args.file.is_some() {
        return input::open(args.file.as_deref())?.read("value").await;
    }
    match &args.value {
        Some(value) if value != "-" => return Ok(value.clone()),
        Some(_) => return read_stdin(invocation).await,
        None => {}
    }
    if io::stdin().is_terminal() {
        // The user may have meant `put KEY VALUE`.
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
