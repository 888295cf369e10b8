//! Exports keys and folders to a new file, as `raftctl export` does.

use std::{
    path::{self, Path, PathBuf},
    rc::Rc,
};

use clap::ColorChoice;

use super::{
    Preview, Question, Refusal, Sent, field,
    selection::{Purpose, Selection},
};
use crate::{
    operations::export::Export,
    output::{Failure, Format, Output},
    system::file::Destination,
    tui::{
        Dashboard,
        text::{counted, escape},
        widgets::dialog::Dialog,
    },
};

/// Exports the marked rows, or the selected one.
pub(crate) fn keys(it: &mut Dashboard) {
    if let Some(selection) = Selection::of(it, Purpose::Read) {
        let mut file = field("file", "");
        file.input.insert(&unused_name(&selection.namespace));
        let title = format!("Export {}", selection.title());
        let dialog = Dialog::new(title, "Export", vec![file]);
        selection.ask(it, dialog, effect, send);
    }
}

fn unused_name(namespace: &str) -> String {
    let mut names = (1..100).map(|number| match number {
        1 => format!("{namespace}.jsonl"),
        _ => format!("{namespace}-{number}.jsonl"),
    });
    names
        .find(|name| !Path::new(name).exists())
        .unwrap_or_default()
}

/// Reads the field. The path is absolute, so `-` does not mean the terminal.
fn typed(dialog: &Dialog) -> Result<PathBuf, String> {
    let text = dialog.text(0).trim();
    let path = match text
        .strip_prefix("~/")
        .zip(common::shell::directory("HOME"))
    {
        Some((rest, home)) => home.join(rest),
        None => text.into(),
    };
    path::absolute(path).map_err(|_| "type the path of a new file".to_owned())
}

fn shown(path: &Path) -> String {
    escape(path.as_os_str().as_encoded_bytes())
}

fn effect(_: &Dashboard, dialog: &Dialog, selection: &Selection) -> Preview {
    let file = typed(dialog).map_or_else(|_| "a file".to_owned(), |path| shown(&path));
    let summary = selection.summary();
    (
        format!("{summary}\nCreates {file} for `raftctl import`."),
        String::new(),
    )
}

fn send(_: &mut Dashboard, question: &mut Question, selection: &Rc<Selection>) -> Sent {
    let (path, selection) = (typed(&question.dialog)?, selection.clone());
    if path.symlink_metadata().is_ok() {
        return Err("this file exists already: choose another name".to_owned());
    }
    question.dialog.cancelled = "the export was cancelled";
    question.work = Some(Box::pin(async move {
        let result = write(&selection, &path).await;
        selection.done.set(0);
        Some(result.map_err(|failure| Refusal::Other(failure.in_full())))
    }));
    Ok(None)
}

async fn write(selection: &Selection, path: &Path) -> Result<String, Failure> {
    let export = Export {
        client: &selection.client,
        namespace: &selection.namespace,
        targets: &selection.targets,
        moment: None,
        settings: None,
        // It is quiet, because a note on stderr would garble the screen.
        output: &Output::new(Format::Plain, ColorChoice::Never, true, false),
        progress: &|keys| selection.done.set(keys),
    };
    let mut file = Destination::open(Some(path))?;
    let written = export.write(&mut file, false).await?;
    file.finish_new().await?;
    Ok(format!(
        "exported {} to {}",
        counted(written.keys, "key"),
        shown(path)
    ))
}
