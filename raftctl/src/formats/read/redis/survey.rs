//! Names what a server has besides the keys that a scan finds.

use redis::{Connection, cmd};

use super::groups::{Fields, field};
use crate::{
    formats::read::{Sink, excerpt},
    redis_server::info,
};

/// Warns of other databases, other nodes and functions. A user may lack the right to ask.
pub(super) fn warn_of_the_rest(redis: &mut Connection, database: i64, sink: &mut Sink) {
    let fields = info(redis, "default");
    if fields.is_empty() {
        let text = "the server refuses INFO to this user, so other databases and the other nodes of a cluster may stay behind unnoticed";
        sink.warn(text.to_owned());
    }

    let databases = fields
        .keys()
        .filter_map(|name| name.strip_prefix("db")?.parse::<i64>().ok());
    for other in databases.filter(|it| *it != database) {
        let text = format!("skipped database {other}; a URL that ends with /{other} imports it");
        sink.warn_of("database", text);
    }
    if fields.get("cluster_enabled").is_some_and(|it| it == "1") {
        sink.warn("this is one node of a Redis Cluster; import each primary".to_owned());
    }
    let libraries: Vec<Fields> = match cmd("FUNCTION").arg("LIST").query(redis) {
        Err(error) if error.code() == Some("NOPERM") => {
            let text = "any functions stay behind, and this user may not list them";
            return sink.warn(text.to_owned());
        }
        // A server before version 7 has none.
        libraries => libraries.unwrap_or_default(),
    };
    for mut library in libraries {
        let name = field::<Vec<u8>>(&mut library, "library_name");
        let text = format!(
            "skipped the functions of library {}; raftnode has no FCALL, so send their code with EVAL",
            excerpt(name.unwrap_or_default())
        );
        sink.warn_of("functions", text);
    }
}
