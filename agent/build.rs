//! Tells the program which revision it is built from, for `lictor version`.

use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-env-changed=LICTOR_REVISION");
    // The sources, not the commit: a commit alone must not cause everything to be compiled again. A program that was built
    // before its changes were committed says `+CHANGES`. A path that is missing, as in a package, would always count as changed.
    let crates = [
        "notation",
        "base",
        "gossip",
        "consensus",
        "local",
        "config",
        "core",
        "pki",
        "api",
        "migrate",
        "cloud",
        "dispatch",
        "client",
        "mesh",
        "xds",
        "runtime",
        "sidecar",
        "../catalog",
        "../dns",
    ];
    let sources = crates.map(|name| format!("{name}/src"));
    for path in ["build.rs", "src", "../Cargo.lock", "../ui"].into_iter().chain(sources.iter().map(String::as_str)) {
        if Path::new(path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }

    // The main thread gets 1 MiB on Windows, and 8 MiB elsewhere.
    if std::env::var_os("CARGO_CFG_WINDOWS").is_some() {
        let is_msvc = std::env::var("CARGO_CFG_TARGET_ENV").is_ok_and(|environment| environment == "msvc");
        println!("cargo::rustc-link-arg-bins={}8388608", if is_msvc { "/STACK:" } else { "-Wl,--stack," });
    }

    let revision = std::env::var("LICTOR_REVISION").ok().or_else(described).unwrap_or_default();
    println!("cargo::rustc-env=LICTOR_REVISION={revision}");
}

/// The commit that is checked out, in Consul's form. Only this workspace's own repository is asked: a package from the
/// registry may have been unpacked inside another one.
fn described() -> Option<String> {
    let output = Command::new("git")
        .args(["--git-dir=../.git", "--work-tree=..", "describe", "--always", "--exclude=*", "--abbrev=8"])
        .arg("--dirty=+CHANGES")
        .output()
        .ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}
