//! `!` and `:problems` list the problems of the cluster with their remedies, the worst first.

use std::time::Duration;

use bytes::Bytes;
use common::types::NodeId;

use super::{Field, Item, Kind, Need};
use crate::{
    cluster::Finding,
    tui::{
        Dashboard, Screen,
        bindings::{Run, keys},
        theme, trouble,
    },
};

pub(crate) static VIEW: Kind = Kind {
    title: "Problems",
    need: Need::Nothing,
    columns: &[],
    keys: keys! {
        "Enter" "member" "" "show the member that it is about" Run::View(open_member);
    },
    empty: (
        "There are no problems.",
        "`raftctl health` checks the same in a script.",
    ),
    interval: Duration::from_millis(250),
    load: |source| Box::pin(async move { Ok(source.findings.iter().map(item).collect()) }),
};

pub(crate) fn item(finding: &Finding) -> Item {
    let mut fields = vec![
        Field::text(finding.problem.severity.as_str())
            .styled(trouble::style(finding.problem.severity)),
        Field::text(&finding.problem.message).styled(theme::BOLD),
    ];
    if let Some(help) = &finding.problem.remedy {
        fields.push(Field::text(format!("→ {help}")));
    }
    Item::new(finding.problem.to_string(), finding.member, fields)
}

fn open_member(it: &mut Dashboard) {
    let Some(member) = it.subject::<Option<NodeId>>() else {
        return;
    };
    if let Some(id) = member {
        it.members
            .table
            .select_id(Bytes::copy_from_slice(&id.to_be_bytes()));
    }
    it.show_screen(Screen::Members);
}
