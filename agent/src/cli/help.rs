//! Adapts clap's help to the terminal, and to the manual's spelling of flags.

use clap::Command;
use regex_lite::{Captures, Regex};
use std::io::IsTerminal as _;

const WIDTH_MAX: usize = 120;

/// In a pipe, every description stays on the line of its flag, where `grep` finds it.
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
    fn all_help_fits_a_terminal_and_has_flags_with_one_dash() {
        check(&crate::cli::manual::command());
        assert_eq!(
            respell(&"      --node <NAME>  A\n      --a[=<BOOL>]   B"),
            "  -node=NAME         A\n  -a                 B\n"
        );
    }
}
