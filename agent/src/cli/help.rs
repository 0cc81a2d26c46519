//! Adapts clap's help to the terminal, and to the manual's spelling of flags.

use clap::Command;
use regex_lite::{Captures, Regex};
use std::io::IsTerminal as _;

const WIDTH_MAX: usize = 120;

/// The top-level commands, grouped by task.
const TASKS: [(&str, &[&str]); 9] = [
    ("RUN", &["agent", "sidecar", "gateway", "validate", "reload", "leave"]),
    ("REGISTER AND FIND SERVICES", &["services", "catalog", "watch", "maint", "drain", "sync"]),
    (
        "FIND OUT WHAT IS WRONG",
        &["troubles", "doctor", "traffic", "health", "check", "changes", "monitor", "info", "debug"],
    ),
    ("STORE AND COORDINATE", &["kv", "lock", "event"]),
    ("KEEP CONFIGURATION IN FILES", &["apply", "export"]),
    ("SECURE THE CLUSTER", &["secure", "acl", "login", "logout", "audit", "tls", "keygen", "keyring"]),
    ("OPERATE THE CLUSTER", &["members", "join", "force-leave", "rtt", "operator", "snapshot", "migrate"]),
    ("RUN A SERVICE MESH", &["connect", "intention", "config"]),
    ("OTHER", &["completion", "version"]),
];
const COMMANDS: &str = "Commands:\n";

/// The program's own help, with its commands grouped by task. Scripts take the indented lines below [`COMMANDS`] for the
/// list, so the titles and the gaps are indented too.
pub(super) fn overview(root: &Command) -> String {
    let help = respell(&root.clone().render_help());
    let Some((before, rest)) = help.split_once(COMMANDS) else { return help };
    let (list, after) = rest.split_once("\n\n").unwrap_or((rest, ""));
    let lines = Vec::from_iter(list.lines());
    // A description may continue on further lines.
    let entries = Vec::from_iter(lines.chunk_by(|_, next| next.starts_with("   ")));
    let entry = |name: &&str| entries.iter().find(|entry| entry[0].split_whitespace().next() == Some(name));
    let groups = TASKS.map(|(task, names)| {
        let entries = Vec::from_iter(names.iter().filter_map(entry).map(|entry| entry.join("\n")));
        format!("  {task}\n{}\n", entries.join("\n"))
    });
    format!("{before}{COMMANDS}{}\n{after}", groups.join("  \n"))
}

/// Sets the width of the help. In a pipe it is unlimited, so that `grep` finds a description on its flag's line.
pub(super) fn with_width(command: Command) -> Command {
    if std::io::stdout().is_terminal() || std::env::var_os("COLUMNS").is_some() {
        command.max_term_width(WIDTH_MAX)
    } else {
        command.term_width(0)
    }
}

/// Rewrites `--wan[=<BOOL>]` to `-wan`, and `--node <NAME>` to `-node=NAME`. Descriptions keep their column.
pub(super) fn respell(help: &impl ToString) -> String {
    let flag =
        Regex::new(r"(?m)^(?:  -h, |      )--([\w-]+)(?: <([^>]+)>|\[=<[^>]+>\])?(?:\.\.\.)?").expect("a constant");
    let help = help.to_string();
    let respelled = flag.replace_all(&help, |found: &Captures<'_>| {
        let value = found.get(2).map(|value| format!("={}", value.as_str())).unwrap_or_default();
        format!("{:1$}", format!("  -{}{value}", &found[1]), found[0].len())
    });
    let required = Regex::new(r" --([\w-]+) <([^>]+)>").expect("a constant");
    let respelled = required.replace_all(&respelled, " -$1=$2").replace("'--help'", "-h");
    respelled.lines().flat_map(|line| [line.trim_end(), "\n"]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(command: &Command) {
        let help = respell(&command.clone().term_width(80).render_help());
        for line in help.lines().filter(|line| !line.starts_with("Usage:")) {
            assert!(line.chars().count() <= 80 && !line.contains("<BOOL>") && !line.starts_with("      --"), "{line}");
        }
        command.get_subcommands().for_each(check);
    }

    #[test]
    fn the_overview_lists_each_command_once() {
        let root = crate::cli::root(|_| false).term_width(60);
        let sorted = |text: &str| {
            let mut lines = Vec::from_iter(text.lines().map(str::to_owned));
            lines.retain(|line| line.chars().any(char::is_lowercase));
            lines.sort();
            lines
        };
        let grouped = overview(&root);
        assert_eq!(sorted(&grouped), sorted(&respell(&root.clone().render_help())));
        assert!(grouped.contains("Commands:\n  RUN\n  agent ") && grouped.contains("WRONG\n  troubles "), "{grouped}");
    }

    #[test]
    fn all_help_fits_a_terminal_and_has_flags_with_one_dash() {
        check(&crate::cli::manual::command());
        assert_eq!(
            respell(&"      --node <NAME>  A\n      --a[=<BOOL>]   B"),
            "  -node=NAME         A\n  -a                 B\n"
        );
    }
}
