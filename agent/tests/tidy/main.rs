//! House rules that no compiler knows, as a test. Each complaint names the file and the rule.
#![expect(clippy::unwrap_used, reason = "tests")]

mod errors;
mod functions;
mod layers;
mod page;
mod prose;
mod tiers;
mod words;

use lictor_harness::checkout::{self, root};
use std::fs;

/// What may stand at the top. What else a build or an editor leaves there begins with a dot or is not in git.
const TOP: &[&str] = &[
    "ARCHITECTURE.md",
    "CHANGELOG.md",
    "Cargo.lock",
    "Cargo.toml",
    "LICENSE-APACHE",
    "LICENSE-MIT",
    "README.md",
    "agent",
    "catalog",
    "dist",
    "dns",
    "docs",
    "examples",
    "ui",
];

/// Every Rust file of the workspace, as (path from the top, text).
fn sources() -> Vec<(String, String)> {
    let names = ["agent/", "catalog/", "dist/", "dns/", "examples/"].into_iter().flat_map(checkout::files);
    let sources = names.filter(|name| name.ends_with(".rs"));
    let found: Vec<_> = sources.map(|name| (name.to_owned(), checkout::read(name))).collect();
    assert!(found.len() > 100, "the sources are where they are looked for");
    found
}

#[track_caller]
fn check(rule: &str, complaints: &[String]) {
    assert!(complaints.is_empty(), "{rule}\n  {}", complaints.join("\n  "));
}

/// What looks like a path in backticks: it has a slash or a known ending, and no blank, star, bracket or colon.
fn paths(text: &str) -> impl Iterator<Item = &str> {
    let quoted = text.split("```").step_by(2).flat_map(|prose| prose.split('`').skip(1).step_by(2));
    quoted.filter(|word| {
        let plain = word.chars().all(|c| c.is_ascii_alphanumeric() || "./_-".contains(c));
        let ending = [".rs", ".md", ".toml"].iter().any(|ending| word.ends_with(ending));
        plain && !word.starts_with('/') && (word.contains('/') || ending)
    })
}

/// Every page for readers, as (path from the top, text).
fn pages() -> Vec<(String, String)> {
    let folders = ["", ".github", "agent/harness", "agent/tests/released", "docs", "docs/reference", "examples"];
    let is_listed = |name: &str| folders.contains(&name.rsplit_once('/').map_or("", |(folder, _)| folder));
    let pages = checkout::files("").into_iter().filter(|name| name.ends_with(".md") && is_listed(name));
    pages.map(|name| (name.to_owned(), checkout::read(name))).collect()
}

#[test]
fn every_path_in_the_pages_exists() {
    let mut missing = Vec::new();
    for (name, text) in pages() {
        let mut named: Vec<&str> = paths(&text).collect();
        if name == "ARCHITECTURE.md" {
            assert!(named.len() > 20, "it names its files: {named:?}");
        } else {
            // Other pages also name keys, endpoints, and files of an agent.
            named.retain(|path| [".rs", ".md", ".toml"].iter().any(|ending| path.ends_with(ending)));
        }
        missing.extend(named.iter().filter(|path| !root().join(path).exists()).map(|path| format!("{name}: {path}")));
    }
    check("these paths do not exist:", &missing);
}

/// A page without its fenced blocks.
fn prose(text: &str) -> String {
    text.split("```").step_by(2).collect()
}

/// What GitHub calls the place of a heading.
fn anchor(heading: &str) -> String {
    let plain = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
    plain.chars().filter(|c| c.is_alphanumeric() || matches!(c, '-' | '_')).collect()
}

/// Whether a relative link of a page leads to a file, and to a heading in it if it names one.
fn link_resolves(page: &str, link: &str) -> bool {
    let (path, place) = link.split_once('#').unwrap_or((link, ""));
    let page = root().join(page);
    let target = if path.is_empty() { page } else { page.parent().unwrap().join(path) };
    if place.is_empty() {
        return target.exists();
    }
    let text = fs::read_to_string(target).unwrap_or_default();
    prose(&text).lines().any(|line| line.starts_with('#') && anchor(line) == place)
}

#[test]
fn every_link_leads_somewhere() {
    let mut broken = Vec::new();
    for (name, text) in pages() {
        let prose = prose(&text);
        let links = prose.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        let relative = links.filter(|link| !link.contains("://"));
        broken.extend(relative.filter(|link| !link_resolves(&name, link)).map(|link| format!("{name}: {link}")));
    }
    check("these links lead nowhere:", &broken);
}

#[test]
fn the_index_lists_every_page() {
    let index = fs::read_to_string(root().join("docs/README.md")).unwrap();
    let names = pages().into_iter().filter_map(|(name, _)| name.strip_prefix("docs/").map(str::to_owned));
    let missing = names.filter(|name| name != "README.md" && !index.contains(&format!("]({name})")));
    check("add these to docs/README.md:", &Vec::from_iter(missing));
}

#[test]
fn contributing_lists_every_script() {
    let page = checkout::read(".github/CONTRIBUTING.md");
    let scripts =
        checkout::files(".ci/").into_iter().filter(|path| path.matches('/').count() == 1 || path.ends_with("/run"));
    let missing = scripts.filter(|path| !['`', ' '].iter().any(|end| page.contains(&format!("\n| `{path}{end}"))));
    check("add these to the scripts in .github/CONTRIBUTING.md:", &Vec::from_iter(missing.map(str::to_owned)));
}

#[test]
fn every_message_in_the_manual_is_one_of_the_program() {
    // Long texts go on in the next line of the source.
    let joined = |text: String| text.split("\\\n").map(str::trim_start).collect::<String>().replace("\\\"", "\"");
    let sources: String = sources().into_iter().map(|(_, text)| joined(text)).collect();
    let page = fs::read_to_string(root().join("docs/reference/messages.md")).unwrap();
    let cells = page.lines().filter_map(|line| line.strip_prefix("| ")?.split(" | ").next());
    let messages: Vec<&str> = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).collect();
    assert!(messages.len() > 20, "the messages are where they are looked for: {messages:?}");
    let unknown = messages.iter().filter(|message| !message.split('…').all(|part| sources.contains(part)));
    check("no source has these messages:", &unknown.map(|message| (*message).to_owned()).collect::<Vec<_>>());
}

#[test]
fn the_top_level_holds_only_what_was_agreed() {
    let unexpected: Vec<String> = checkout::files("")
        .into_iter()
        .filter(|path| !path.starts_with('.') && !TOP.contains(&path.split('/').next().unwrap()))
        .map(str::to_owned)
        .collect();
    check("these do not belong at the top (see ARCHITECTURE.md):", &unexpected);
}

/// Otherwise `lictor members -detailed` and the web UI cannot show that a cluster is mixed.
#[test]
fn the_version_is_not_that_of_a_release() {
    let version = env!("CARGO_PKG_VERSION");
    let is_released = checkout::read("agent/tests/released/versions").lines().any(|released| released == version);
    assert!(!is_released, "{version} is released: set the next version (see .github/CONTRIBUTING.md)");
    let chart = checkout::read("dist/chart/Chart.yaml");
    for key in ["version", "appVersion"] {
        assert!(chart.contains(&format!("\n{key}: {version}\n")), "set the chart's {key} to {version}");
    }
}

#[test]
fn nothing_is_left_undone() {
    // Put together here, so that this file does not accuse itself.
    let banned = ["todo", "unimplemented"].map(|name| format!("{name}!("));
    let found: Vec<String> = sources()
        .iter()
        .flat_map(|(name, text)| {
            banned.iter().filter(|word| text.contains(word.as_str())).map(move |word| format!("{name}: {word}"))
        })
        .collect();
    check("finish it, file it, or take it out:", &found);
}

/// `.ci/run` reads these reasons from the tests of the whole binary, and runs each test whose needs it can meet.
#[test]
fn a_test_is_ignored_only_for_what_it_needs() {
    let attribute = format!("#[{}", "ignore");
    let with_need = format!("{attribute} = \"needs ");
    let mut complaints = Vec::new();
    for (name, text) in sources() {
        for line in text.lines().filter(|line| line.contains(&attribute)) {
            let is_explained = line.contains(&with_need) && line.contains("pass --ignored");
            if !is_explained || !name.starts_with("agent/tests/whole/") {
                complaints.push(format!("{name}: {line}"));
            }
        }
    }
    check("only a test in agent/tests/whole may be ignored, with what it needs and how to run it:", &complaints);
}

#[test]
fn tests_do_not_sleep() {
    let call = format!("thread::{}(", "sleep");
    let sleepers: Vec<String> = sources()
        .into_iter()
        .filter(|(name, text)| {
            let tests = if name.contains("/tests/") || name.ends_with("tests.rs") {
                text.as_str()
            } else {
                text.split_once("#[cfg(test)]").map_or("", |(_, tests)| tests)
            };
            tests.contains(&call)
        })
        .map(|(name, _)| name)
        .collect();
    check("wait for the event, with a deadline:", &sleepers);
}

/// Tests of real processes cannot pause the clock, so each of their sleeps takes real time.
#[test]
fn a_sleep_among_real_processes_says_why() {
    let mut sleeps = Vec::new();
    for (name, text) in sources().into_iter().filter(|(name, _)| name.starts_with("agent/tests/whole/")) {
        let pairs = text.lines().zip(text.lines().skip(1));
        let unexplained = pairs.filter(|(above, line)| line.contains("sleep(") && !above.trim().starts_with("//"));
        sleeps.extend(unexplained.map(|(_, line)| format!("{name}: {}", line.trim())));
    }
    check("wait for the event, or say in a comment above the sleep why time must pass:", &sleeps);
}
