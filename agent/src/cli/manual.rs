//! The whole command line as a value, for what is made from it: man pages and completions.

/// All commands with all their arguments.
pub fn command() -> clap::Command {
    super::root(|_| true)
}
