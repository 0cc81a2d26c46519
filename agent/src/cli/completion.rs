//! `completion`: a script with which a shell completes commands and flags.

use super::verb::{CommandError, Environment, Output};
use clap::{Arg, ArgMatches, Command};
use clap_complete::{Shell, generate};
use regex_lite::Regex;

const SHELLS: &str = "bash, elvish, fish, powershell or zsh";

pub(crate) fn arguments(command: Command) -> Command {
    command
        .arg(Arg::new("shell").value_name("SHELL").help(SHELLS))
        .after_help("For example, add this line to ~/.bashrc:\n  source <(lictor completion bash)")
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let shell = matches.get_one::<String>("shell").and_then(|name| name.parse::<Shell>().ok());
    let shell = shell.ok_or_else(|| CommandError::Usage(format!("Name a shell: {SHELLS}")))?;
    let program = if environment.consul { "consul" } else { "lictor" };
    let mut output = Output::default();
    generate(shell, &mut super::manual::command(), program, &mut output.stdout);
    if shell == Shell::Bash {
        output = Output::text(with_single_dashes(&String::from_utf8_lossy(&output.stdout)));
    }
    Ok(output)
}

/// Adds the single-dash spelling of each flag to the word lists of a Bash completion script.
fn with_single_dashes(script: &str) -> String {
    let flag = Regex::new(r"-(-[\w-]+)").expect("a constant");
    let lines = script.split_inclusive('\n');
    lines.map(|line| if line.contains(" opts=\"") { flag.replace_all(line, "$1 $0") } else { line.into() }).collect()
}
