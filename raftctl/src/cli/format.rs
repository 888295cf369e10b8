//! Chooses the output format. Options beat the variable.

use std::{env, ffi::OsString};

use clap::ValueEnum;

use crate::output::{Failure, Format};

const VARIABLE: &str = "RAFTCTL_OUTPUT";

/// The options that choose the output format.
#[derive(clap::Args, Debug)]
pub(super) struct FormatArgs {
    /// Output format [env: RAFTCTL_OUTPUT] [default: table]
    // Not clap's `env`: every usage error would show the option.
    #[arg(short, long, global = true, value_enum, value_name = "FORMAT")]
    output: Option<Format>,

    /// The same as -o json
    #[arg(long, global = true, conflicts_with = "output")]
    json: bool,
}

impl FormatArgs {
    /// Returns the format that the command line names.
    pub(super) fn option(&self) -> Option<Format> {
        self.json.then_some(Format::Json).or(self.output)
    }

    pub(super) fn resolve(&self) -> Result<Format, Failure> {
        self.option().map_or_else(from_variable, Ok)
    }
}

fn from_variable() -> Result<Format, Failure> {
    let Some(name) = env::var_os(VARIABLE).filter(|name| !name.is_empty()) else {
        return Ok(Format::Table);
    };
    Format::from_str(&name.to_string_lossy(), false).map_err(|_| {
        let message = format!("{VARIABLE}: {name:?} is not a format");
        Failure::usage(message, "set it to table, json or plain, or unset it")
    })
}

/// Whether a command line that cannot be parsed requests JSON.
pub(crate) fn wants_json(arguments: &[OsString]) -> bool {
    let words = arguments.iter().map(|word| word.to_string_lossy());
    let words: Vec<_> = words.take_while(|word| word != "--").collect();
    let line = words.join(" ");
    let names = |format: &str| {
        let options = ["-o ", "-o", "-o=", "--output ", "--output="];
        options
            .iter()
            .any(|option| line.contains(&format!(" {option}{format}")))
    };
    let is_default = matches!(from_variable(), Ok(Format::Json));
    names("json")
        || words.iter().any(|word| word == "--json")
        || (is_default && !names("table") && !names("plain"))
}
