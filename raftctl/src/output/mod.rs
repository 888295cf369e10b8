//! Prints results, notes and errors.
//!
//! Data goes to stdout, as [`Record`]s in one of three formats. Everything else goes to stderr.

pub(crate) mod describe;
pub(crate) mod diff;
pub(crate) mod error;
mod hint;
mod record;
mod remedy;
pub(crate) mod shell;
mod tally;
pub(crate) mod text;

use std::{
    cell::RefCell,
    io::{self, BufWriter, IsTerminal, Stdout, Write},
    sync::LazyLock,
    time::Duration,
};

use anstream::AutoStream;
use clap::{ColorChoice, ValueEnum};
use dialoguer::console::Term;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use regex::Regex;
use rustix::{
    event::{PollFd, PollFlags, poll},
    io::Errno,
};

pub(crate) use error::{Exit, Failure};
pub(crate) use hint::{Hint, command, hint};
pub(crate) use record::{Record, Table, Value};
pub(crate) use tally::Tally;
use text::escape_for_terminal;

/// How often a progress bar is drawn.
pub(crate) const PROGRESS: Duration = Duration::from_millis(200);

/// The format of the data on stdout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    Table,
    Json,
    Plain,
}

/// The meaning of a text. Colors repeat it; nothing is said by color alone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Tone {
    #[default]
    Normal,
    Heading,
    Accent,
    Good,
    Warning,
    Bad,
    Dim,
}

impl Tone {
    /// Returns the text in color, or unchanged.
    pub(crate) fn paint(self, text: &str, color: bool) -> String {
        let code = match self {
            _ if !color || text.is_empty() => return text.to_owned(),
            Self::Normal => return text.to_owned(),
            Self::Heading => "1",
            Self::Accent => "1;36",
            Self::Good => "32",
            Self::Warning => "33",
            Self::Bad => "31",
            Self::Dim => "2",
        };
        format!("\x1b[{code}m{text}\x1b[0m")
    }
}

/// The capabilities of stdout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Style {
    pub(crate) color: bool,
    /// The size of the terminal, if stdout is one.
    pub(crate) width: Option<usize>,
    pub(crate) height: Option<usize>,
}

impl Style {
    /// Text without colors and of any length.
    pub(crate) const PLAIN: Self = Self {
        color: false,
        width: None,
        height: None,
    };
}

/// Prints the output of a command.
pub(crate) struct Output {
    format: Format,
    color: bool,
    stderr_color: bool,
    /// Whether stdout is a terminal.
    is_terminal: bool,
    quiet: bool,
    verbose: bool,
    /// The start of a command that reaches the same cluster as the same user.
    program: String,
    out: RefCell<BufWriter<Stdout>>,
}

impl Output {
    pub(crate) fn new(format: Format, color: ColorChoice, quiet: bool, verbose: bool) -> Self {
        // Respects NO_COLOR, CLICOLOR_FORCE and TERM.
        let colored = |auto: anstream::ColorChoice| match color {
            ColorChoice::Auto => auto != anstream::ColorChoice::Never,
            ColorChoice::Always => true,
            ColorChoice::Never => false,
        };
        Self {
            format,
            color: colored(AutoStream::choice(&io::stdout())),
            stderr_color: colored(AutoStream::choice(&io::stderr())),
            is_terminal: io::stdout().is_terminal(),
            quiet,
            verbose,
            program: "raftctl".to_owned(),
            out: RefCell::new(BufWriter::with_capacity(64 * 1024, io::stdout())),
        }
    }

    /// Sets the options that have chosen the cluster, each after a space. Advice for people repeats them.
    pub(crate) fn with_access(mut self, access: &str) -> Self {
        self.program += access;
        self
    }

    /// Returns the start of a command that reaches the same cluster as the same user.
    pub(crate) fn program(&self) -> &str {
        &self.program
    }

    /// Returns a report with the remedies of problems. Its commands then reach the same cluster as this one.
    pub(crate) fn with_remedies(&self, report: &str) -> String {
        Hint::of_member(report).render(&self.program)
    }

    /// Returns a line for stderr.
    fn line(&self, label: &str, text: &Hint) -> String {
        let text = escape_for_terminal(text.render(&self.program));
        format!("{label} {text}\n")
    }

    pub(crate) fn format(&self) -> Format {
        self.format
    }

    /// Returns the current style of stdout: its terminal may be resized.
    pub(crate) fn style(&self) -> Style {
        let size = io::stdout().is_terminal().then(|| Term::stdout().size());
        Style {
            color: self.color,
            width: size.map(|(_, width)| width.into()),
            height: size.map(|(height, _)| height.into()),
        }
    }

    /// Returns the default limit of a list. Only a table on a terminal has one, because a script needs all rows.
    pub(crate) fn screenful(&self, rows: u64) -> Option<u64> {
        (self.format == Format::Table && self.is_terminal).then_some(rows)
    }

    /// Whether confirmations, notes and progress are hidden.
    pub(crate) fn is_quiet(&self) -> bool {
        self.quiet
    }

    /// Prints a record. For people, each field is a line.
    pub(crate) fn print(&self, record: &Record) -> Result<(), Failure> {
        let style = self.style();
        let tables = record.tables(style);
        let gap = if tables.is_empty() { "" } else { "\n" };
        self.print_as(record, || format!("{}{gap}{tables}", record.lines(style)))
    }

    /// Prints a record. For people, `text` is printed instead.
    pub(crate) fn print_as(
        &self,
        record: &Record,
        text: impl FnOnce() -> String,
    ) -> Result<(), Failure> {
        match self.format {
            Format::Table => self.raw(text()),
            Format::Plain => self.raw(record.plain()),
            Format::Json => {
                let line = serde_json::to_string(record);
                let line = line.map_err(|error| Failure::Output(error.into()))? + "\n";
                match self.is_terminal {
                    true => self.raw(text::escape_json(&line)),
                    false => self.raw(line),
                }
            }
        }
    }

    /// Prints further records of a list.
    pub(crate) fn list(&self, table: &mut Table, records: &[Record]) -> Result<(), Failure> {
        if self.format == Format::Table {
            return self.raw(table.part(records, self.style()));
        }
        let mut records = records.iter();
        records.try_for_each(|record| self.print_as(record, String::new))
    }

    /// Prints a whole list.
    pub(crate) fn table(&self, records: impl IntoIterator<Item = Record>) -> Result<(), Failure> {
        let records: Vec<Record> = records.into_iter().collect();
        self.list(&mut Table::default(), &records)
    }

    /// Confirms a change: `OK  revision 1200  version 1`.
    pub(crate) fn done(&self, record: &Record) -> Result<(), Failure> {
        self.done_as(record, record.summary())
    }

    /// Confirms a change: `OK  ` and a text. `--quiet` hides it for people, but not the records
    /// inside the record.
    pub(crate) fn done_as(&self, record: &Record, text: String) -> Result<(), Failure> {
        let tables = record.tables(self.style());
        let quiet = self.quiet;
        self.print_as(record, || match quiet {
            true => tables,
            false => format!("OK  {text}\n{tables}"),
        })
    }

    /// Prints exactly these bytes.
    pub(crate) fn raw(&self, bytes: impl AsRef<[u8]>) -> Result<(), Failure> {
        let mut out = self.out.borrow_mut();
        out.write_all(bytes.as_ref()).map_err(Failure::Output)
    }

    /// Writes everything that was printed.
    pub(crate) fn flush(&self) -> Result<(), Failure> {
        self.out.borrow_mut().flush().map_err(Failure::Output)
    }

    /// Returns when the reader of a pipe on stdout has closed it. Never returns for a file.
    pub(crate) async fn reader_gone() {
        // Only the end of the reader makes the thread return.
        let closed = common::task::blocking(|| {
            let stdout = io::stdout();
            let mut pipe = [PollFd::new(&stdout, PollFlags::empty())];
            loop {
                match poll(&mut pipe, None) {
                    Err(Errno::INTR) => {}
                    polled => return polled.is_ok(),
                }
            }
        });
        if !closed.await.unwrap_or(false) {
            std::future::pending::<()>().await;
        }
    }

    /// Prints a fact or the way back on stderr, unless `--quiet` hides it. In JSON, it is an object.
    pub(crate) fn note(&self, text: impl Into<Hint>) {
        if !self.quiet {
            self.labeled("note", &text.into());
        }
    }

    /// Prints a warning on stderr, even with `--quiet`. In JSON, it is an object.
    pub(crate) fn warn(&self, text: impl Into<Hint>) {
        self.labeled("warning", &text.into());
    }

    fn labeled(&self, label: &str, text: &Hint) {
        to_stderr(&match self.format {
            Format::Json => text::escape_json(&format!(
                "{}\n",
                serde_json::json!({ label: text.to_string() })
            )),
            Format::Table | Format::Plain => self.line(&format!("{label}:"), text),
        });
    }

    /// Prints the token for `--page` on stderr, even with `--quiet`: the list is incomplete.
    pub(crate) fn next_page(&self, token: &str) {
        to_stderr(&match self.format {
            Format::Json => format!("{}\n", serde_json::json!({ "next_page": token })),
            Format::Table | Format::Plain => format!("next page: --page {token}\n"),
        });
    }

    pub(crate) fn is_verbose(&self) -> bool {
        self.verbose
    }

    /// Prints a step on stderr, with `--verbose`.
    pub(crate) fn verbose(&self, text: &str) {
        if self.verbose {
            to_stderr(&format!("{}\n", escape_for_terminal(text)));
        }
    }

    /// Prints what a question is about on stderr, even with `--quiet`.
    pub(crate) fn preview(&self, text: impl FnOnce(Style) -> String) {
        // The user must see the exact values, so they are not redacted.
        let color = self.stderr_color;
        let _ = io::stderr().write_all(
            text(Style {
                color,
                ..Style::PLAIN
            })
            .as_bytes(),
        );
    }

    /// Prints a failure on stderr.
    pub(crate) fn failure(&self, failure: &Failure) {
        let is_silent = matches!(failure, Failure::Silent(_)) || failure.exit() == Exit::OK;
        if is_silent || (self.quiet && failure.is_expected()) {
            return;
        }
        if self.format == Format::Json {
            return print_json_failure(failure);
        }
        let line = |tone: Tone, word: &str, text: &Hint| {
            self.line(&tone.paint(word, self.stderr_color), text)
        };
        let mut text = line(Tone::Bad, "error:", &failure.message());
        if let Some(hint) = failure.hint() {
            text.push_str(&line(Tone::Accent, "hint:", &hint));
        }
        to_stderr(&text);
    }

    /// Awaits work, with a spinner if it takes long.
    pub(crate) async fn spin<T>(&self, activity: &'static str, work: impl Future<Output = T>) -> T {
        tokio::pin!(work);
        if let Ok(result) = tokio::time::timeout(PROGRESS * 3, &mut work).await {
            return result;
        }
        let bar = self
            .progress(None, "{spinner} {msg}  {elapsed}")
            .with_message(activity);
        bar.enable_steady_tick(PROGRESS);
        let result = work.await;
        bar.finish_and_clear();
        result
    }

    /// Creates a progress bar on stderr. It is hidden if stderr is no terminal.
    pub(crate) fn progress(&self, length: Option<u64>, template: &str) -> ProgressBar {
        if self.quiet || !io::stderr().is_terminal() {
            return ProgressBar::hidden();
        }
        let style = ProgressStyle::with_template(template);
        let style = style.unwrap_or_else(|_| ProgressStyle::default_bar());
        ProgressBar::with_draw_target(length, ProgressDrawTarget::stderr()).with_style(style)
    }
}

/// Prints a warning like [`Output::warn`], but always as text, for code that has no [`Output`].
pub(crate) fn warning(text: &str) {
    to_stderr(&format!("warning: {}\n", escape_for_terminal(text)));
}

/// Prints a failure as a JSON object on stderr.
pub(crate) fn print_json_failure(failure: &Failure) {
    if let Ok(line) = serde_json::to_string(&failure.record()) {
        to_stderr(&format!("{}\n", text::escape_json(&line)));
    }
}

/// Prints an error of the parser of the command line on stderr.
pub(crate) fn print_usage_error(error: &clap::Error) {
    let text = redact(&error.render().ansi().to_string());
    let _ = anstream::stderr().write_all(text.as_bytes());
}

/// Hides tokens and the passwords of URLs, for the messages that must name a file, a namespace or a URL.
fn redact(text: &str) -> String {
    static IN_QUERY: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r#"([?&]password=)[^\s"'`\\]+"#).expect("a valid pattern"));
    common::token::redact(&IN_QUERY.replace_all(text, "$1..."))
}

/// Writes in one piece, without secrets. If stderr is closed, nobody can be told.
fn to_stderr(text: &str) {
    let _ = io::stderr().write_all(redact(text).as_bytes());
}
