//! Writes man pages, completions and the generated pages of `docs/reference` into a directory.

mod reference;
mod tables;

use clap::Command;
use clap_complete::{Shell, generate_to};
use clap_mangen::Man;
use std::io::{Error, Write as _};
use std::path::{Path, PathBuf};

const GENERATED: &str =
    "<!-- Generated: cargo run -p lictor-dist -- target/manual && cp target/manual/*.md docs/reference -->";

/// What `lictor.1` says beyond the commands.
const MORE: &str = r#".SH FILES
.TP
\fI/etc/lictor.d\fR
Configuration of the agent that the service manager runs, in HCL or JSON.
.TP
\fI/var/lib/lictor\fR
Its data directory.
.SH "EXIT STATUS"
0 after success, 1 after a failure, 127 for a command that does not exist. Commands that test something, such as
\fBlictor health\fR, end with 2 if the result is negative.
The agent ends with 0 after it has left the cluster, and with 1 otherwise, also when SIGTERM stops a server.
.SH EXAMPLES
.TP
.B lictor agent -dev
An agent to try: a server of its own that keeps everything in memory.
.TP
.B lictor validate /etc/lictor.d
Checks the configuration.
"#;

fn main() -> Result<(), Error> {
    let Some(directory) = std::env::args_os().nth(1).map(PathBuf::from) else {
        return Err(Error::other("say which directory to write to"));
    };
    std::fs::create_dir_all(&directory)?;
    let mut root = lictor_agent::cli::manual::command();
    for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
        generate_to(shell, &mut root, "lictor", &directory)?;
    }
    root.build();
    for (title, text) in
        [("Commands", reference::page(&root)), ("Endpoints", tables::endpoints()), ("Conditions", tables::conditions())]
    {
        std::fs::write(directory.join(title.to_lowercase() + ".md"), format!("# {title}\n\n{GENERATED}\n\n{text}"))?;
    }
    pages(&root, &directory)?;
    std::fs::OpenOptions::new().append(true).open(directory.join("lictor.1"))?.write_all(MORE.as_bytes())
}

/// A page for the command and one for each below it.
fn pages(command: &Command, directory: &Path) -> Result<(), Error> {
    for inner in command.get_subcommands() {
        pages(inner, directory)?;
    }
    // The synopsis as in the help text: clap_mangen would repeat every flag there.
    let usage = command.clone().render_usage().to_string();
    let usage = usage.trim_start_matches("Usage: ").to_owned();
    Man::new(command.clone().override_usage(usage)).source("lictor").generate_to(directory)?;
    Ok(())
}
