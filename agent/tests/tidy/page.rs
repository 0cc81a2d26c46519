//! Rules for the web UI: it is embedded completely, loads nothing from outside, parses no text as HTML, and requests only
//! routes that exist.

use crate::{check, root};
use lictor_harness::checkout;
use std::fs;
use std::path::Path;

/// What would make text of users into code, or load something from elsewhere.
const BANNED: &[&str] = &[
    "innerHTML",
    "outerHTML",
    "insertAdjacentHTML",
    "document.write",
    "eval(",
    "new Function",
    "DOMParser",
    "srcdoc",
    "style=",
    "url(",
    "https:",
];

/// Every file of `ui/` except hidden ones, as (path within it, text).
fn files() -> Vec<(String, String)> {
    let visible = checkout::files("ui/").into_iter().filter(|path| !path.contains("/."));
    visible.map(|path| (path.strip_prefix("ui/").unwrap().to_owned(), checkout::read(path))).collect()
}

fn is_module(name: &str) -> bool {
    Path::new(name).extension().is_some_and(|extension| extension == "js")
}

#[test]
fn every_file_is_embedded() {
    let source = "agent/runtime/src/serve/http/page.rs";
    let text = fs::read_to_string(root().join(source)).unwrap();
    let list = text.split_once("embed![").unwrap().1.split_once(']').unwrap().0;
    let embedded: Vec<&str> = list.lines().map(|line| line.trim_matches([' ', '"', ','])).collect();
    let names = files().into_iter().map(|(name, _)| name);
    let missing: Vec<String> = names.filter(|name| !embedded.contains(&name.as_str())).collect();
    check(&format!("add these files of ui/ to FILES in {source}:"), &missing);
}

#[test]
fn the_document_loads_every_module_directly() {
    let document = fs::read_to_string(root().join("ui/index.html")).unwrap();
    // Only the type checker reads the types.
    let modules = files().into_iter().map(|(name, _)| name).filter(|name| is_module(name) && name != "api/types.js");
    let missing: Vec<String> = modules.filter(|name| !document.contains(&format!("\"/ui/{name}\""))).collect();
    check("add a modulepreload link for these to ui/index.html:", &missing);
}

#[test]
fn the_page_loads_nothing_from_outside() {
    let files = files();
    let mut found = Vec::new();
    for (name, text) in &files {
        found.extend(BANNED.iter().filter(|word| text.contains(**word)).map(|word| format!("ui/{name}: {word}")));
        // In a module, this is a JSDoc tag.
        if !is_module(name) && text.contains("@import") {
            found.push(format!("ui/{name}: @import"));
        }
        // A namespace is no address.
        let addresses = text.split("http:").skip(1).filter(|rest| !rest.starts_with("//www.w3.org/2000/svg"));
        found.extend(addresses.filter(|rest| !rest.starts_with("//127.0.0.1")).map(|_| format!("ui/{name}: http:")));
    }
    check("these do not belong in the page:", &found);
}

#[test]
fn the_page_asks_only_for_what_the_agent_has() {
    let tables = checkout::files("agent/api/src/http/routes").into_iter();
    // `find.rs` has no routes, and its paths would match too much.
    let routes: String = tables.filter(|path| !path.ends_with("/find.rs")).map(checkout::read).collect();
    let patterns: Vec<&str> = routes.split("\"/v1/").skip(1).filter_map(|rest| rest.split('"').next()).collect();
    assert!(patterns.len() > 100, "the routes are where they are looked for");
    // Up to where something is filled in.
    let fixed = |path: &str| path.split(['{', '$', '?', '`', '\'']).next().unwrap_or_default().to_owned();
    let mut unknown = Vec::new();
    for (name, text) in files() {
        for requested in text.split("/v1/").skip(1).map(fixed) {
            let known = patterns.iter().any(|pattern| {
                let pattern = fixed(pattern);
                requested.starts_with(&pattern) && !pattern.is_empty() || pattern.starts_with(&requested)
            });
            if !known {
                unknown.push(format!("ui/{name}: /v1/{requested}"));
            }
        }
    }
    check("no route has these paths:", &unknown);
}
