//! The settings of the cluster.

use common::types::{GetClusterSettings, Grant, SetClusterSettings};

use super::{
    Audit, CommandPayload, CommandRules, Cost, Footprint, Label, Plan, QueryPayload, QueryRules,
    Shape,
};
use crate::service::limits::check_cluster_settings;

impl CommandPayload for SetClusterSettings {
    const RULES: CommandRules<Self> = CommandRules {
        limits: |set, _| check_cluster_settings(&set.settings).map(|()| 0),
        // The databases decide where the keys of other users go, so the grant `operate` is not enough.
        rights: |_, user| user.has(&Grant::Admin),
        cost: |_, _| Cost::NO_GROWTH,
        shape: |_| Shape::Plain,
        prerequisite: |_| None,
        audit: |set| {
            let options = set.settings.options().into_iter();
            let words = Vec::from_iter(options.map(|(option, value)| format!("{option} {value}")));
            Some(Audit::before("change settings", words.join(" ")))
        },
        activity: |_| Label::write("settings set", Footprint::Cluster),
    };
}

impl QueryPayload for GetClusterSettings {
    const RULES: QueryRules<Self> =
        QueryRules::of_cluster(|_, user| user.has(&Grant::Monitor), |_| Plan::Lookup);
}
