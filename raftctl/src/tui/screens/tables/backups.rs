//! `:backups` lists the backup schedules.

use common::types::{ChangeSchedule, Grant, KeptLog, ListSchedules, ScheduleChange, ScheduleInfo};

use super::{Field, INTERVAL, Item, Kind, Listing, Need, Source, backup_files};
use crate::{
    cluster::schedule,
    output::{Failure, Tone},
    tui::{
        Dashboard,
        bindings::{Run, keys},
        dialogs::row::{Confirmation, confirm, details},
        theme,
        widgets::table::Column,
    },
};

pub(crate) static VIEW: Kind = Kind {
    title: "Backups",
    need: Need::Grant(Grant::Backup),
    columns: &[
        Column::name("schedule", 10).grows(),
        Column::text("state", 7).sorts(),
        Column::text("when", 11).spare(2),
        Column::number("last", 14).sorts(),
        Column::number("reach", 14).spare(4).sorts(),
        Column::number("size", 9).spare(3).sorts(),
        Column::number("next", 14).spare(1).sorts(),
        Column::text("keep", 18).spare(6),
        Column::text("url", 30).spare(7),
        Column::text("message", 34).spare(5),
    ],
    keys: keys! {
        "Enter" "files"   ""               "list the backups of the schedule" Run::View(list_files);
        "d"     "details" ""               "show the whole row"               Run::View(details);
        "r"     "run"     "run backup"     "make a backup now"                Run::Change(run);
        "p"     "pause"   "pause schedule" "pause or resume the schedule"     Run::Change(pause);
    },
    empty: (
        "There are no backup schedules.",
        "`raftctl backup schedule set NAME URL --every 1d` creates one.",
    ),
    interval: INTERVAL,
    load: |source| Box::pin(load(source)),
};

/// The name of a schedule, and whether it is paused.
type Subject = (String, bool);

async fn load(source: Source) -> Result<Listing, Failure> {
    let schedules = source.read(ListSchedules).await?;
    // Without a leader, the schedules are still worth showing.
    let logs = tokio::time::timeout(INTERVAL, source.client.kept_logs()).await;
    let logs = logs.ok().and_then(Result::ok).unwrap_or_default();
    let items = schedules.iter().map(|info| {
        let log = schedule::log_of(&logs, &info.schedule.name);
        item(info, log, source.now)
    });
    Ok(items.collect())
}

pub(crate) fn item(info: &ScheduleInfo, log: Option<&KeptLog>, now: u64) -> Item {
    let (it, settings) = (&info.schedule, &info.schedule.settings);
    let (state, tone) = schedule::state(info, log);
    let last = it.last.as_ref().map(|last| &last.file);
    let reach = log.and_then(|log| log.restorable_until);
    let time = |ms: Option<u64>| ms.map_or_else(Field::none, |ms| Field::time(ms, now));
    let fields = vec![
        Field::text(&it.name),
        Field::text(state).styled(match tone {
            Tone::Bad => theme::BAD,
            Tone::Warning => theme::WARNING,
            _ => theme::GOOD,
        }),
        Field::text(schedule::timing(&settings.timing)),
        time(last.map(|file| file.date)),
        time(reach.or(last.map(|file| file.date))),
        last.map_or_else(Field::none, |file| Field::size(file.bytes)),
        time(info.next),
        Field::text(schedule::retention(settings.keep, log)),
        Field::text(&settings.url),
        Field::text(schedule::message(it, log, None).unwrap_or_default()),
    ];
    Item::new(&it.name, (it.name.clone(), it.paused), fields)
}

fn list_files(it: &mut Dashboard) {
    if let Some((name, _)) = it.subject::<Subject>() {
        it.descend(&backup_files::VIEW, name);
    }
}

fn run(it: &mut Dashboard) {
    if let Some((name, _)) = it.subject::<Subject>() {
        let effect =
            "A member makes a backup now, and deletes those that the schedule no longer keeps.";
        change(it, name, ScheduleChange::Run, ["Run", effect, "started"]);
    }
}

fn pause(it: &mut Dashboard) {
    match it.subject::<Subject>() {
        Some((name, true)) => {
            let texts = ["Resume", "The members make backups again.", "resumed"];
            change(it, name, ScheduleChange::Resume, texts);
        }
        Some((name, false)) => {
            let texts = ["Pause", "The members make no more backups.", "paused"];
            change(it, name, ScheduleChange::Pause, texts);
        }
        None => {}
    }
}

fn change(
    it: &mut Dashboard,
    name: String,
    change: ScheduleChange,
    [button, effect, done]: [&'static str; 3],
) {
    let texts = Confirmation {
        title: format!("{button} schedule {name}"),
        button,
        effect: effect.to_owned(),
        ..Confirmation::default()
    };
    let request = ChangeSchedule { name, change };
    confirm(it, texts, move |client| {
        let (request, done) = (request.clone(), format!("{done} {}", request.name));
        async move { client.write(request).await.map(|_| done) }
    });
}
