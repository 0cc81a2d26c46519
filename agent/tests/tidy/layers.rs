//! The layers inside a crate, and the crates that do no I/O. Cargo enforces the layers between crates.

use crate::{check, root, sources};
use regex_lite::Regex;
use std::collections::BTreeSet;
use std::sync::LazyLock;

type Layers = &'static [&'static [&'static str]];

/// The modules of a crate, from the top layer down. A module may use those below its layer, and none beside it. A
/// submodule belongs to its parent unless it is listed, and every submodule `state` of a subject belongs to `state`.
const LAYERS: [(&str, Layers); 4] = [
    (
        "agent/api/src/",
        &[&["lib"], &["hub", "rpc"], &["http::routes"], &["http"], &["call"], &["acl"], &["ca", "conditions"]],
    ),
    (
        "agent/dispatch/src/",
        &[
            &["lib"],
            &["sync::registration", "wan::replication"],
            &["tasks", "port"],
            &["dispatch"],
            &["bridge", "cache", "monitors", "notify"],
            &["dispatch::client"],
            &["wan"],
            &["sync"],
            &["authorize"],
            &["admission"],
            &["bridge::consul"],
            &["forward"],
            &["servers"],
            &["host"],
            &["state"],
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
            &["conditions", "contacts", "members", "order", "report", "unserved", "upgrade"],
        ],
    ),
    (
        "agent/runtime/src/",
        &[
            &["lib"],
            &["embedded", "foreground", "light"],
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

static PATH: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"(?<start>crate::|(super::)+)(?<rest>[\w:]*)(\{(?<list>[^}]*)\})?").unwrap());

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

/// The items of its own crate that a module names, from the root or through `super`.
fn named(module: &str, text: &str) -> BTreeSet<String> {
    let code = Vec::from_iter(code(text)).join("\n");
    let mut paths = BTreeSet::new();
    for found in PATH.captures_iter(&code) {
        let mut base = Vec::from_iter(module.split("::"));
        let levels = if &found["start"] == "crate::" { base.len() } else { found["start"].matches("super").count() };
        base.truncate(base.len().saturating_sub(levels));
        let list = found.name("list").map_or("", |list| list.as_str().trim_end().trim_end_matches(','));
        for name in list.split(',') {
            let rest = format!("{}{}", &found["rest"], name.split_whitespace().next().unwrap_or_default());
            paths.insert([&base[..], &[&rest]].concat().join("::"));
        }
    }
    paths
}

/// The module of a file, and the layers of its crate.
fn module_of(path: &str) -> Option<(String, Layers)> {
    let (file, layers) = LAYERS.iter().find_map(|(dir, layers)| Some((path.strip_prefix(dir)?, *layers)))?;
    Some((file.trim_end_matches(".rs").trim_end_matches("/mod").replace('/', "::"), layers))
}

/// The layer of an item, and the listed module to which it belongs.
fn layer_of(path: &str, layers: Layers) -> Option<(usize, &'static str)> {
    let is_state = path.split("::").nth(1) == Some("state") && layers.concat().contains(&"state");
    // Routing to Consul wraps the execution of a plan, so the two use each other.
    let path = format!("{}::", if is_state { "state" } else { path }).replace("bridge::routing::", "dispatch::");
    let listed = layers.iter().enumerate().flat_map(|(layer, names)| names.iter().map(move |name| (layer, *name)));
    listed.filter(|(_, name)| path.starts_with(&format!("{name}::"))).max_by_key(|(_, name)| name.len())
}

#[test]
fn modules_use_only_lower_layers() {
    let mut complaints = Vec::new();
    for (path, text) in sources().iter().filter(|(path, _)| is_product(path)) {
        let Some((module, layers)) = module_of(path) else { continue };
        let Some((layer, own)) = layer_of(&module, layers) else {
            complaints.push(format!("{path}: {module} has no layer yet"));
            continue;
        };
        for item in named(&module, text) {
            if layer_of(&item, layers).is_some_and(|(theirs, other)| other != own && theirs <= layer) {
                complaints.push(format!("{path} uses {item}"));
            }
        }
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
    for name in "notation base gossip consensus local config core pki api dispatch migrate sim".split(' ') {
        let manifest = std::fs::read_to_string(root().join(format!("agent/{name}/Cargo.toml"))).unwrap();
        let is_io =
            |line: &&str| ["tokio-", "hyper", "reqwest", "lictor-runtime"].iter().any(|io| line.starts_with(io));
        let sources = sources().into_iter().filter(|(path, _)| path.starts_with(&format!("agent/{name}/")));
        // tokio's synchronization needs no runtime.
        let has_io =
            |text: &str| text.contains("lictor_dns::server") || text.replace("tokio::sync", "").contains("tokio::");
        complaints.extend(sources.filter(|(_, text)| has_io(text)).map(|(path, _)| path));
        complaints.extend(manifest.lines().filter(is_io).map(|line| format!("{name}: {line}")));
    }
    check("the simulator must be able to drive these crates:", &complaints);
}
