//! The backups of one schedule, newest first.

use std::time::Duration;

use common::{
    Error,
    transport::MAX_TIMEOUT,
    types::{BackupFile, Grant, RestorablePeriod, VerifyBackupRequest},
};

use super::{Field, Item, Kind, Listing, Need, Source};
use crate::{
    cluster::schedule::{STORAGE_TIMEOUT, period_of},
    output::Failure,
    tui::{
        Dashboard,
        bindings::{Run, keys},
        dialogs::row::{Confirmation, confirm, details},
        text::{counted, escape, size},
        widgets::table::Column,
    },
};

pub(crate) static VIEW: Kind = Kind {
    title: "Backups of",
    need: Need::Grant(Grant::Backup),
    columns: &[
        Column::name("file", 20).grows(),
        Column::number("date", 14).sorts(),
        Column::number("reach", 14).spare(1).sorts(),
        Column::number("revision", 12).spare(2).sorts(),
        Column::number("size", 9).spare(1).sorts(),
        Column::name("member", 12).spare(3).sorts(),
    ],
    keys: keys! {
        "Enter" "details" ""              "show the whole row"           Run::View(details);
        "v"     "verify"  "verify backup" "read the backup and check it" Run::View(verify);
    },
    empty: ("The schedule has no backups.", ""),
    // Cloud storage charges for each listing.
    interval: Duration::from_secs(30),
    load: |source| Box::pin(load(source)),
};

/// Lists the backups, and the periods that the uploaded log can restore.
async fn load(source: Source) -> Result<Listing, Failure> {
    let name = &source.argument;
    let files = source.ask_any(|client, route| async move {
        let files = client.list_backups_from(route.clone(), name, STORAGE_TIMEOUT);
        let periods = client.list_periods_from(route, name, STORAGE_TIMEOUT);
        let (files, periods) = tokio::join!(files, periods);
        Ok((files?, periods))
    });
    let (files, periods) = files.await?;

    // The backups are useful without the periods, so a failure to list those only gets a note.
    let note = periods
        .is_err()
        .then(|| "the log was not listed".to_owned());
    let periods = periods.unwrap_or_default();
    let items = files.iter().map(|file| item(file, &periods, source.now));
    Ok(Listing {
        items: items.collect(),
        note,
    })
}

/// Returns the row of a backup. Its fields are in the order of the columns of [`VIEW`].
pub(crate) fn item(file: &BackupFile, periods: &[RestorablePeriod], now: u64) -> Item {
    // The reach is the end of the backup's restorable period. Without one, it is the date of the backup.
    let reach = period_of(periods, file).map_or(file.date, |period| period.to_date);
    let fields = vec![
        Field::text(&file.name),
        Field::time(file.date, now),
        Field::time(reach, now),
        Field::id(file.revision),
        Field::size(file.bytes),
        Field::text(&file.member),
    ];
    Item::new(&file.name, file.clone(), fields)
}

fn verify(dashboard: &mut Dashboard) {
    let Some(file) = dashboard.subject::<BackupFile>() else {
        return;
    };
    let (name, bytes) = (escape(&file.name), size(file.bytes));
    let texts = Confirmation {
        title: "Verify a backup".to_owned(),
        button: "Verify",
        effect: format!("{name}\nA member reads {bytes} from the storage and checks them."),
        ..Confirmation::default()
    };

    let source = Source::new(&dashboard.shared, dashboard.tables.argument.clone());
    confirm(dashboard, texts, move |_| {
        check(source.clone(), file.name.clone())
    });
}

/// Lets a member verify a backup. Returns the text for the user.
async fn check(source: Source, file: String) -> Result<String, Error> {
    let verified = source.ask_any(|client, route| {
        let request = VerifyBackupRequest {
            schedule: source.argument.clone(),
            file: Some(file.clone()),
        };
        async move { client.verify_backup_from(route, request, MAX_TIMEOUT).await }
    });
    let records = counted(verified.await?.records, "record");
    Ok(format!("the backup is valid: {records}"))
}
