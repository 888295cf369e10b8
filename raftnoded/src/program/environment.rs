//! Rejects unknown `RAFTNODED_*` variables: a typing error must not start a member with wrong
//! settings.

const PREFIX: &str = "RAFTNODED_";

/// How similar a name must be to be suggested, from 0 to 1.
const SIMILAR: f64 = 0.8;

/// Returns an error for the first unknown variable, with the most similar known one.
pub(super) fn check(
    variables: impl Iterator<Item = (String, String)>,
    known: &[String],
) -> Result<(), String> {
    for (name, value) in variables {
        let Some(rest) = name.strip_prefix(PREFIX) else {
            continue;
        };
        if known.contains(&name) || is_service_link(rest, &value) {
            continue;
        }
        let likeness = |known: &String| strsim::jaro(rest, known.trim_start_matches(PREFIX));
        let nearest = known
            .iter()
            .max_by(|a, b| likeness(a).total_cmp(&likeness(b)));
        let help = nearest
            .filter(|known| likeness(known) >= SIMILAR)
            .map_or_else(
                || "`raftnoded --help-all` lists all variables".to_owned(),
                |known| format!("did you mean {known}?"),
            );
        return Err(format!("unknown environment variable {name}; {help}"));
    }
    Ok(())
}

/// Returns whether Kubernetes sets the variable for a service called raftnoded.
fn is_service_link(rest: &str, value: &str) -> bool {
    let rest = format!("_{rest}");
    rest.contains("_SERVICE_HOST")
        || rest.contains("_SERVICE_PORT")
        || rest.contains("_PORT_")
        || (rest.ends_with("_PORT") && value.contains("://"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checked(name: &str, value: &str) -> Result<(), String> {
        let known =
            ["PEERS", "PEER_LISTEN", "LISTEN", "DATA_DIR"].map(|it| format!("{PREFIX}{it}"));
        check([(name.to_owned(), value.to_owned())].into_iter(), &known)
    }

    #[test]
    fn a_typing_error_is_rejected_and_the_right_name_suggested() {
        for (name, meant) in [
            ("RAFTNODED_PEER", "did you mean RAFTNODED_PEERS?"),
            ("RAFTNODED_DATADIR", "did you mean RAFTNODED_DATA_DIR?"),
            ("RAFTNODED_PORT", "--help"),
        ] {
            let error = checked(name, "7420").unwrap_err();
            assert!(error.contains(name) && error.contains(meant), "{error}");
        }
        assert_eq!(checked("RAFTNODED_PEERS", ""), Ok(()));
        assert_eq!(checked("RAFTNODE_PEERS", ""), Ok(()));
    }

    #[test]
    fn variables_of_a_kubernetes_service_are_ignored() {
        for (name, value) in [
            ("RAFTNODED_SERVICE_HOST", "10.0.0.1"),
            ("RAFTNODED_SERVICE_PORT", "7420"),
            ("RAFTNODED_SERVICE_PORT_CLIENTS", "7420"),
            ("RAFTNODED_PORT", "tcp://10.0.0.1:7420"),
            ("RAFTNODED_PORT_7420_TCP", "tcp://10.0.0.1:7420"),
            ("RAFTNODED_PORT_7420_TCP_ADDR", "10.0.0.1"),
            ("RAFTNODED_CLIENTS_SERVICE_HOST", "10.0.0.1"),
            ("RAFTNODED_CLIENTS_PORT", "tcp://10.0.0.1:7420"),
        ] {
            assert_eq!(checked(name, value), Ok(()), "{name}");
        }
    }
}
