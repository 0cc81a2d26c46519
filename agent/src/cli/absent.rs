//! Commands of Consul that lictor does not have, and what to do instead.

const ABSENT: [(&str, &str); 8] = [
    (
        "exec",
        "remote execution is not here, and Consul has it off; let agents run \"lictor watch -type=event\", and fire with \"lictor event\"",
    ),
    ("license", "no license is needed"),
    ("namespace", "namespaces are of Consul Enterprise only"),
    ("partition", "partitions are of Consul Enterprise only"),
    ("peering", "peering with other clusters is not here yet"),
    ("resource", "resources are not here: services are registered with \"lictor services register\""),
    (
        "session",
        "Consul has none either: sessions are made at /v1/session/create, and \"lictor lock\" keeps one for a program",
    ),
    (
        "troubleshoot",
        "\"lictor intention check\" shows whether a connection is allowed, and \"lictor doctor\" why a service does not work",
    ),
];

/// The advice for a command that lictor does not have.
pub(super) fn advice(verb: &str) -> Option<&'static str> {
    ABSENT.iter().find(|(absent, _)| *absent == verb).map(|(_, advice)| *advice)
}

#[cfg(test)]
mod tests {
    #[test]
    fn what_is_absent_is_not_here() {
        let root = crate::cli::root(|_| true);
        for (place, (verb, _)) in super::ABSENT.iter().enumerate() {
            assert!(root.find_subcommand(verb).is_none(), "{verb}");
            assert!(super::ABSENT[..place].iter().all(|(before, _)| before < verb), "{verb}: sorted, and once");
        }
    }
}
