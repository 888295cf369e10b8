//! A member as a record, for `raftctl status` and the dashboard.

use common::types::MemberStatus;
use serde_json::json;

use super::{CatchUp, Health, MemberReport, label, used_percent};
use crate::output::{
    Record, Tone, Value,
    text::{escape, grouped, rounded, size},
};

impl Health {
    pub(crate) fn tone(self) -> Tone {
        match self {
            Self::Ok => Tone::Good,
            Self::Unreachable | Self::ReadOnly => Tone::Bad,
            _ => Tone::Warning,
        }
    }
}

impl MemberReport {
    /// Returns the lag in entries, and the time if it is a second or more.
    pub(crate) fn lag_text(&self) -> Option<String> {
        let entries = grouped(self.entries_behind?);
        let time = self.time_behind.filter(|time| time.as_secs() > 0);
        let time = time.map_or_else(String::new, |time| format!(", {}", rounded(time)));
        Some(entries + &time)
    }

    /// Returns everything that is known about a member.
    pub(crate) fn record(&self) -> Record {
        let member = &self.member;
        let status = self.status();
        let reported = |field: fn(&MemberStatus) -> Value| status.map_or(Value::None, field);

        let symbol = match self.health {
            Health::Unreachable => '✗',
            _ if self.leads() => '★',
            Health::Ok => '●',
            _ => '○',
        };
        let tone = if self.leads() {
            Tone::Accent
        } else {
            Tone::Normal
        };

        let disk = status.and_then(|it| it.disk);
        let (memory, max_memory) = self.memory();
        let memory_used = memory.map(|used| match self.memory_percent() {
            Some(percent) => format!("{percent} %"),
            None => size(used),
        });

        let percent = self.catch_up.and_then(CatchUp::percent);
        let detail = Some(self.detail()).filter(|detail| !detail.is_empty());
        let health =
            match percent.filter(|_| matches!(self.health, Health::Joining | Health::CatchingUp)) {
                Some(percent) => format!("{} {percent} %", self.health.words()),
                None => self.health.words().to_owned(),
            };

        // Fields that change while the cluster is idle come last. Calls such as `title`, `shown` and `rank` apply to
        // the field before them. A table that is too wide omits the columns with the lowest rank first.
        Record::new()
            .field("name", &member.name)
            .title("  name")
            .shown(format!("{symbol} {}", escape(label(member))))
            .tone(tone)
            .field("id", Value::Id(member.id))
            .rank(6)
            .detail("kind", self.kind().as_str())
            .field("health", self.health.as_str())
            .shown(health)
            .tone(self.health.tone())
            .last()
            .detail("reason", detail)
            .field("role", self.role())
            .tone(tone)
            .rank(11)
            .field("term", reported(|it| Value::Id(it.term)))
            .rank(4)
            .detail("last_log", reported(|it| Value::Id(it.last_log)))
            .detail("commit", reported(|it| Value::Id(it.commit)))
            .field("applied", reported(|it| Value::Id(it.applied)))
            .rank(8)
            .field("entries_behind", self.entries_behind.map(Value::Count))
            .title("lag")
            .shown(self.lag_text())
            .rank(10)
            .field("store", reported(|it| (&it.store).into()))
            .shown(
                status
                    .filter(|it| !it.durable)
                    .map(|it| format!("{}, no fsync", escape(&it.store))),
            )
            .rank(1)
            .field("version", reported(|it| (&it.version).into()))
            .rank(2)
            .field("client_address", &member.client_address)
            .title("address")
            .rank(9)
            .detail("peer_address", &member.peer_address)
            .detail("snapshot", reported(|it| Value::Id(it.snapshot)))
            .detail("purged", reported(|it| Value::Id(it.purged)))
            .detail("log_bytes", reported(|it| Value::Size(it.log_bytes)))
            .detail("state_bytes", reported(|it| Value::Size(it.state_bytes)))
            .detail("disk_bytes", disk.map(|disk| Value::Size(disk.total)))
            .detail("disk_free_bytes", disk.map(|disk| Value::Size(disk.free)))
            .table(
                "disk_used",
                disk.map(|disk| format!("{} %", used_percent(disk))),
            )
            .rank(7)
            .table("memory_used", memory_used)
            .rank(7)
            .field("fsync_p99_us", reported(|it| Value::Micros(it.fsync_p99)))
            .rank(5)
            .field("uptime_ms", reported(|it| Value::Millis(it.uptime)))
            .rank(3)
            .detail("behind_ms", self.time_behind.map(Value::Millis))
            .detail("last_contact_ms", self.last_contact.map(Value::Millis))
            .detail("caught_up_percent", percent)
            .detail("memory_bytes", memory.map(Value::Size))
            .detail("max_memory_bytes", max_memory.map(Value::Size))
            .json("can_acknowledge", json!(self.can_acknowledge()))
            .json("level", self.details.as_ref().map(|it| u64::from(it.level)))
            .json(
                "supported_level",
                self.details
                    .as_ref()
                    .map(|it| u64::from(it.supported_level)),
            )
            .json("durable", status.map(|it| json!(it.durable)))
            .json("ready", status.map(|it| json!(it.ready)))
            .json("alarms", status.map(|it| json!(it.alarms)))
            .json("notices", status.map(|it| json!(it.notices)))
            .json("formats", status.map(|it| json!(it.formats)))
    }
}
