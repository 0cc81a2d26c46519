//! The files of the project, for tests that check its sources and pages.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

static FILES: LazyLock<Vec<String>> = LazyLock::new(|| {
    let mut files = tracked().unwrap_or_else(|| present(""));
    files.sort();
    // Git lists a file with a merge conflict several times.
    files.dedup();
    files
});

/// The top of the checkout.
pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// The sorted paths from the top that begin with `prefix`. Files that Git does not track are omitted, so that notes and
/// an editor's backups fail no test. In an export without Git, all files count.
pub fn files(prefix: &str) -> Vec<&'static str> {
    FILES.iter().map(String::as_str).filter(|path| path.starts_with(prefix)).collect()
}

/// The text of a file, by its path from the top.
pub fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

fn tracked() -> Option<Vec<String>> {
    let output = Command::new("git").args(["ls-files", "-z"]).current_dir(root()).output().ok()?;
    let listed = String::from_utf8_lossy(&output.stdout);
    let existing = listed.split('\0').filter(|path| root().join(path).is_file());
    let files: Vec<String> = existing.map(str::to_owned).collect();
    // The list is also empty for an export that lies within another repository.
    if files.is_empty() { None } else { Some(files) }
}

fn present(directory: &str) -> Vec<String> {
    let mut files = Vec::new();
    for entry in fs::read_dir(root().join(directory)).expect("the checkout is readable") {
        let entry = entry.expect("the checkout is readable");
        let name = entry.file_name();
        let path = format!("{directory}{}", name.display());
        if entry.path().is_file() {
            files.push(path);
        } else if entry.file_type().is_ok_and(|kind| kind.is_dir()) && name != "target" && name != ".git" {
            files.extend(present(&format!("{path}/")));
        }
    }
    files
}
