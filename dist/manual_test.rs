//! What packages contain of the manual: a page for every command, and completions that know its flags.

use std::fs::read_to_string;
use std::process::Command;

/// The names of the pages for a command and all below it.
fn names(command: &clap::Command, above: &str) -> Vec<String> {
    let name = format!("{above}{}", command.get_name());
    let below = command.get_subcommands().flat_map(|inner| names(inner, &format!("{name}-")));
    below.chain([format!("{name}.1")]).collect()
}

#[test]
fn every_command_has_its_page_and_completions() {
    let directory = std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).join("manual");
    let status = Command::new(env!("CARGO_BIN_EXE_lictor-manual")).arg(&directory).status().unwrap();
    assert!(status.success());
    for page in names(&lictor_agent::cli::manual::command(), "") {
        let text = read_to_string(directory.join(&page)).unwrap_or_else(|error| panic!("{page}: {error}"));
        assert!(text.contains("SYNOPSIS"), "{page}");
    }
    for completions in ["lictor.bash", "_lictor", "lictor.fish"] {
        let text = read_to_string(directory.join(completions)).unwrap();
        assert!(text.contains("bootstrap-expect"), "{completions}");
    }
    for name in ["commands.md", "endpoints.md", "conditions.md"] {
        let generated = directory.join(name);
        let stored = read_to_string(format!("{}/../docs/reference/{name}", env!("CARGO_MANIFEST_DIR"))).unwrap();
        assert!(
            read_to_string(&generated).unwrap() == stored,
            "the reference is outdated: cp {} docs/reference",
            generated.display()
        );
    }
}
