//! The notes after a write. They come from its reply, so they cost no request.

use std::time::Duration;

use common::{
    protocol::{Loss, WriteReport},
    types::{KeyName, Lifetime},
};

use super::Invocation;
use crate::output::{
    shell::subcommand,
    text::{exact, quote, rounded},
};

/// Notes the lifetimes and the collections that the puts of a write have replaced.
pub(super) fn print_losses(report: &WriteReport, invocation: &Invocation) {
    for (name, loss) in &report.losses {
        invocation.output.note(match loss {
            Loss::Lifetime { before, after } => {
                lost_lifetime(name, *before, *after, invocation.program())
            }
            Loss::Collection(kind) => format!(
                "the value has replaced the {kind} in key {}",
                quote(&name.key)
            ),
        });
    }
}

/// Describes the change of a lifetime, with the command that restores it.
fn lost_lifetime(name: &KeyName, before: Lifetime, after: Lifetime, program: &str) -> String {
    let (lost, options) = match before {
        Lifetime::Lease(lease) => (format!("its lease {lease}"), format!("--lease {lease}")),
        Lifetime::Ttl(ttl) => {
            // Round up to whole seconds, so that the key expires no earlier. `touch` also refuses a TTL of zero.
            let restored = exact(Duration::from_secs(ttl.as_secs() + 1));
            let options = format!("--ttl {}", restored.replace(' ', ""));
            (format!("its TTL of {}", rounded(ttl)), options)
        }
        _ => ("its unlimited lifetime".to_owned(), "--no-ttl".to_owned()),
    };
    let effect = match after {
        Lifetime::Ttl(default) => format!("now has the default TTL of {}", exact(default)),
        _ => "no longer expires".to_owned(),
    };

    let touch = subcommand("touch", &[name.namespace.as_bytes(), &name.key], &options);
    let remedy = format!("{program} {touch}");
    format!(
        "key {} has lost {lost}, and {effect} (a put keeps it with --keep-ttl); to restore it: {remedy}",
        quote(&name.key)
    )
}
