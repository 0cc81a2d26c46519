//! Which room of the agent may know which: only those on lower floors, so that none can be changed by what stands on it.

use crate::{check, sources};
use std::collections::{BTreeMap, BTreeSet};

/// The modules of `agent/src`, from the top floor down. A room may name those below its floor, and none beside it.
const FLOORS: &[&[&str]] = &[
    &["cli"],
    &["runtime"],
    &["tasks"],
    &["agent", "forward"],
    &["event", "hub", "rpc"],
    &["http"],
    &["call"],
    &["acl", "act", "facts", "owned", "server"],
    &["config", "effect"],
    &["archive", "local"],
    &["ca", "checks", "view"],
    &["extension"],
    &["consensus", "gossip", "json"],
    &["backoff", "time"],
    &["cause", "escape", "redact", "rng", "meta", "metrics", "nearest", "order", "origin", "unserved", "version"],
];

/// Rooms that write log lines. A line names its room as its module, by which people filter: lines that move to another
/// room keep theirs by naming a `target`.
const LOGGING: &[&str] = &["agent", "cli", "forward", "local", "owned", "runtime", "server", "tasks"];

/// Parts for tests alone, which may know every room.
const OUTSIDE: &[&str] = &["lib", "main", "malformed", "sim"];

/// The modules of its own crate that a file names, its tests not counted.
fn named(text: &str) -> BTreeSet<&str> {
    let product = text.split("\n#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let code = product.lines().filter(|line| !line.trim_start().starts_with("//"));
    code.flat_map(|line| line.split("crate::").skip(1))
        .flat_map(|rest| match rest.strip_prefix('{') {
            Some(list) => list.split(',').map(str::trim_start).collect(),
            None => vec![rest],
        })
        .map(|name| name.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').next().unwrap_or_default())
        .collect()
}

#[test]
fn rooms_know_only_rooms_below_them() {
    let floor_of: BTreeMap<&str, usize> =
        FLOORS.iter().enumerate().flat_map(|(floor, rooms)| rooms.iter().map(move |room| (*room, floor))).collect();
    let mut complaints = Vec::new();
    for (path, text) in sources() {
        let Some(inside) = path.strip_prefix("agent/src/") else { continue };
        let room = inside.split(['/', '.']).next().unwrap_or_default();
        let file = inside.rsplit('/').next().unwrap_or_default();
        let tests = inside.contains("/tests/") || file.ends_with("tests.rs") || file == "malformed.rs";
        if tests || OUTSIDE.contains(&room) {
            continue;
        }
        let Some(floor) = floor_of.get(room) else {
            complaints.push(format!("{path}: {room} has no floor yet"));
            continue;
        };
        let above = named(&text)
            .into_iter()
            .filter(|other| *other != room && floor_of.get(other).is_some_and(|theirs| theirs <= floor));
        complaints.extend(above.map(|other| format!("{path} knows {other}")));
    }
    check("a room may know only rooms on lower floors (agent/tests/tidy/floors.rs):", &complaints);
}

#[test]
fn log_lines_come_from_known_rooms() {
    let logging = sources().into_iter().filter(|(_, text)| text.contains("tracing::"));
    let rooms: BTreeSet<String> = logging
        .filter_map(|(path, _)| Some(path.strip_prefix("agent/src/")?.split(['/', '.']).next()?.to_owned()))
        .filter(|room| !OUTSIDE.contains(&room.as_str()))
        .collect();
    assert_eq!(rooms.iter().map(String::as_str).collect::<Vec<_>>(), LOGGING, "scripts filter by the module of a line");
}
