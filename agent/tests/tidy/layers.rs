//! The layers inside a crate, and the crates that do no I/O. Cargo enforces the layers between crates.

use crate::{check, root, sources};
use std::collections::{BTreeMap, BTreeSet};

/// The modules of a crate, from the top layer down. A module may use those below its layer, and none beside it.
const LAYERS: [(&str, &[&[&str]]); 3] = [
    (
        "agent/api/src/",
        &[
            &["lib"],
            &["compat"],
            &["tasks", "port"],
            &["dispatch"],
            &["cache"],
            &["wan"],
            &["authorize"],
            &["admission"],
            &["forward"],
            &["host"],
            &["state"],
            &["hub", "rpc"],
            &["http"],
            &["call"],
            &["acl"],
            &["ca", "conditions"],
        ],
    ),
    (
        "agent/core/src/",
        &[
            &["lib"],
            &["agent"],
            &["wan"],
            &["event"],
            &["act", "owned", "server"],
            &["effect"],
            &["archive"],
            &["view"],
            &["conditions", "members", "order", "report", "unserved", "upgrade"],
        ],
    ),
    (
        RUNTIME,
        &[
            &["lib"],
            &["compat", "embedded", "foreground", "light"],
            &["lifecycle"],
            &["assemble"],
            &["banner", "preflight", "reload"],
            &["background", "serve", "settings"],
            &["driver"],
            &["probe", "remote", "rpc", "storage"],
            &["handle"],
            &["telemetry"],
            &["tls"],
            &["body", "limits", "net"],
            &["os"],
            &["console"],
        ],
    ),
];

/// All its log lines have one module.
const RUNTIME: &str = "agent/runtime/src/";

/// What names an interface that only some systems have.
const SYSTEM_INTERFACES: &[&str] = &[
    "nix::",
    "std::os::",
    "rlimit::",
    "sd_notify",
    "\"/proc",
    "signal::unix",
    "net::unix",
    "net::Unix",
    "systemctl\"",
    "(unix)",
    "(windows)",
    "::windows",
    "winsafe::",
    "windows_service::",
];

/// The modules of `api` and `core` that log. Scripts filter by a line's module, so a line that moves names a `target`.
const LOGGING: &[&str] = &["agent", "conditions", "forward", "http", "owned", "server", "state", "tasks", "wan"];

fn is_product(path: &str) -> bool {
    let is_test = path.contains("/tests/") || path.ends_with("tests.rs");
    !is_test && !path.starts_with("examples/") && !path.starts_with("agent/harness/")
}

/// The lines of a file without its comments and tests.
fn code(text: &str) -> impl Iterator<Item = &str> {
    let product = text.split("\n#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    // That attribute belongs to the tests.
    let product = product.trim_end_matches("#[cfg(unix)]");
    product.lines().filter(|line| !line.trim_start().starts_with("//"))
}

/// The modules of its own crate that a file names, from the root or through `super`.
fn named<'a>(path: &str, text: &'a str) -> BTreeSet<&'a str> {
    let module = path.rsplit("/src/").next().unwrap_or_default().trim_end_matches("/mod.rs");
    let to_root = "super::".repeat(module.split('/').count());
    code(text)
        .flat_map(|line| line.split("crate::").skip(1).chain(line.split(to_root.as_str()).skip(1)))
        .flat_map(|rest| match rest.strip_prefix('{') {
            Some(list) => list.split(',').map(str::trim_start).collect(),
            None => vec![rest],
        })
        .map(|name| name.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').next().unwrap_or_default())
        .collect()
}

/// The top-level module of a file, and the layers of its crate.
fn module_of(path: &str) -> Option<(&str, &'static [&'static [&'static str]])> {
    LAYERS.iter().find_map(|(dir, layers)| Some((path.strip_prefix(dir)?.split(['/', '.']).next()?, *layers)))
}

#[test]
fn modules_use_only_lower_layers() {
    let mut complaints = Vec::new();
    for (path, text) in sources().iter().filter(|(path, _)| is_product(path)) {
        let Some((module, layers)) = module_of(path) else { continue };
        let layer_of: BTreeMap<&str, usize> =
            layers.iter().enumerate().flat_map(|(layer, names)| names.iter().map(move |name| (*name, layer))).collect();
        let Some(layer) = layer_of.get(module) else {
            complaints.push(format!("{path}: {module} has no layer yet"));
            continue;
        };
        let is_above = |other: &&str| *other != module && layer_of.get(other).is_some_and(|theirs| theirs <= layer);
        complaints.extend(named(path, text).into_iter().filter(is_above).map(|other| format!("{path} uses {other}")));
    }
    check("a module may use only lower layers (agent/tests/tidy/layers.rs):", &complaints);
}

#[test]
fn system_interfaces_are_only_in_os_modules() {
    let mut complaints = Vec::new();
    for (path, text) in sources().iter().filter(|(path, _)| is_product(path) && path.contains("/src/")) {
        if !path.contains("/os/") && !path.ends_with("/os.rs") {
            let lines = code(text).filter(|line| SYSTEM_INTERFACES.iter().any(|name| line.contains(name)));
            complaints.extend(lines.map(|line| format!("{path}: {}", line.trim())));
        }
    }
    check("this belongs in the crate's `os` module:", &complaints);
}

#[test]
fn crates_below_the_runtime_have_no_async_io() {
    let mut complaints = Vec::new();
    for name in ["notation", "base", "gossip", "consensus", "local", "config", "core", "pki", "api", "migrate", "sim"] {
        let manifest = std::fs::read_to_string(root().join(format!("agent/{name}/Cargo.toml"))).unwrap();
        let is_io = |line: &&str| ["tokio", "hyper", "reqwest", "lictor-runtime"].iter().any(|io| line.starts_with(io));
        let sources = sources().into_iter().filter(|(path, _)| path.starts_with(&format!("agent/{name}/")));
        complaints.extend(sources.filter(|(_, text)| text.contains("lictor_dns::server")).map(|(path, _)| path));
        complaints.extend(manifest.lines().filter(is_io).map(|line| format!("{name}: {line}")));
    }
    check("the simulator must be able to drive these crates:", &complaints);
}

#[test]
fn log_lines_come_from_known_modules() {
    let sources = sources();
    let logging = sources.iter().filter(|(path, text)| text.contains("tracing::") && !path.starts_with(RUNTIME));
    let modules: BTreeSet<&str> = logging.filter_map(|(path, _)| Some(module_of(path)?.0)).collect();
    assert_eq!(Vec::from_iter(modules), LOGGING, "scripts filter by the module of a line");
}
