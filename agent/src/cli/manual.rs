//! Exports the definition of the command line, from which man pages and completions are generated.

/// All commands with all their arguments.
pub fn command() -> clap::Command {
    super::root(|_| true)
}
