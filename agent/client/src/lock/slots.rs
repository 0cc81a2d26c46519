//! The content of a lock's keys, and the requests that change them. Pure functions: each request depends only on what
//! was last read.
//!
//! The formats are those of Consul's `api/lock.go` and `api/semaphore.go`, so that locks of Consul and lictor exclude
//! each other. With one slot, the holder is the session that has locked `<prefix>/.lock`. With several, each contender
//! locks `<prefix>/<session>`, and `<prefix>/.lock` lists the holders, written by check-and-set. A holder whose
//! contender's key is gone no longer counts.

use crate::Request;
use crate::rows::Pair;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use lictor_catalog::model::{LOCK_FLAGS, SEMAPHORE_FLAGS};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

const KV: &str = "/v1/kv/";

/// Why the existing keys under a prefix conflict with this lock. Nothing was written.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConflictError {
    #[error("Existing key does not match {use_} use: {key} has flags {flags:#x}; choose another prefix")]
    Use { key: String, use_: &'static str, flags: u64 },
    #[error("semaphore limit conflict (lock: {theirs}, local: {ours}); all holders must give the same -n")]
    Limit { theirs: u32, ours: u32 },
    #[error("lock decoding failed: {key}: {cause}")]
    Value { key: String, cause: String },
}

/// The value of a semaphore's `.lock`.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Holders {
    limit: u32,
    holders: Option<BTreeMap<String, bool>>,
}

/// The state of a lock as last read: the sessions that hold it, and its index and value.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct LockState {
    holders: BTreeSet<String>,
    /// `ModifyIndex` of the `.lock` key; 0 if the key does not exist.
    index: u64,
    /// The value of the lock's key. Empty unless the lock comes from [`Slots::with_value`].
    value: Vec<u8>,
}

impl LockState {
    pub(super) fn value(&self) -> &[u8] {
        &self.value
    }

    pub(super) fn is_unused(&self) -> bool {
        self.holders.is_empty()
    }
}

/// Builds one session's requests for a lock. A mutex has one slot, and a semaphore has one for each allowed holder.
#[derive(Debug)]
pub struct Slots {
    prefix: String,
    /// The key shared by all contenders.
    key: String,
    limit: u32,
    session: String,
    keeps_value: bool,
}

impl Slots {
    pub fn new(prefix: &str, limit: u32) -> Self {
        Self {
            prefix: prefix.to_owned(),
            key: format!("{prefix}/.lock"),
            limit,
            session: String::new(),
            keeps_value: false,
        }
    }

    /// A lock with one slot at exactly this key. The key is never removed, and its value passes from holder to holder.
    pub fn with_value(key: &str) -> Self {
        Self { key: key.to_owned(), keeps_value: true, ..Self::new("", 1) }
    }

    pub(super) fn with_session(self, session: String) -> Self {
        Self { session, ..self }
    }

    pub(super) fn session(&self) -> &str {
        &self.session
    }

    pub(super) const fn is_mutex(&self) -> bool {
        self.limit == 1
    }

    const fn flags(&self) -> u64 {
        if self.is_mutex() { LOCK_FLAGS } else { SEMAPHORE_FLAGS }
    }

    pub(super) fn lock_key(&self) -> String {
        self.key.clone()
    }

    /// The key that this session locks to hold a slot.
    pub(super) fn own_key(&self) -> String {
        if self.is_mutex() { self.lock_key() } else { format!("{}/{}", self.prefix, self.session) }
    }

    /// The request that reads all keys needed to determine the lock's holders.
    pub(super) fn read_state(&self) -> Request {
        let request = Request::get(KV).query("consistent", "");
        if self.is_mutex() {
            request.key(&self.key)
        } else {
            request.key(&format!("{}/", self.prefix)).query("recurse", "")
        }
    }

    /// Decodes the response to [`Slots::read_state`].
    pub(super) fn read(&self, rows: &[Pair]) -> Result<LockState, ConflictError> {
        let key = self.lock_key();
        let Some(row) = rows.iter().find(|row| row.key == key) else {
            return Ok(LockState { holders: BTreeSet::new(), index: 0, value: Vec::new() });
        };
        if row.flags != self.flags() {
            let use_ = if self.is_mutex() { "lock" } else { "semaphore" };
            return Err(ConflictError::Use { key, use_, flags: row.flags });
        }
        let mut holders: BTreeSet<String> = row.session.iter().filter(|id| !id.is_empty()).cloned().collect();
        if !self.is_mutex() {
            holders = self.listed(row)?;
            holders.retain(|holder| rows.iter().any(|row| row.session.as_ref() == Some(holder)));
        }
        let value = match &row.value {
            Some(value) if self.keeps_value => STANDARD.decode(value).unwrap_or_default(),
            _ => Vec::new(),
        };
        Ok(LockState { holders, index: row.modify_index, value })
    }

    fn listed(&self, row: &Pair) -> Result<BTreeSet<String>, ConflictError> {
        let value = row.value.as_deref().unwrap_or_default();
        if value.is_empty() {
            return Ok(BTreeSet::new());
        }
        let wrong = |cause: String| ConflictError::Value { key: row.key.clone(), cause };
        let json = STANDARD.decode(value).map_err(|error| wrong(error.to_string()))?;
        let list: Holders = serde_json::from_slice(&json).map_err(|error| wrong(error.to_string()))?;
        if list.limit != self.limit {
            return Err(ConflictError::Limit { theirs: list.limit, ours: self.limit });
        }
        Ok(list.holders.unwrap_or_default().into_keys().collect())
    }

    pub(super) fn is_held(&self, state: &LockState) -> bool {
        state.holders.contains(&self.session)
    }

    pub(super) fn is_free(&self, state: &LockState) -> bool {
        state.holders.len() < self.limit as usize
    }

    /// The request that creates this session's contender key, which a semaphore requires first. `None` for a mutex.
    pub(super) fn enter(&self) -> Option<Request> {
        (!self.is_mutex()).then(|| self.put(&self.own_key()).query("acquire", &self.session))
    }

    /// The request that takes a free slot. It returns `false` if another session was faster, or during the lock delay.
    pub(super) fn take(&self, state: &LockState) -> Request {
        if self.is_mutex() {
            return self.store(state.value.clone());
        }
        self.list(state, state.holders.iter().chain([&self.session]))
    }

    /// The request that locks a mutex's key and writes its value. It returns `false` if another session holds the key.
    pub(super) fn store(&self, value: Vec<u8>) -> Request {
        self.put(&self.key).query("acquire", &self.session).body(value)
    }

    /// The request that releases the slot. It returns `false` if another session has changed the lock since `state`.
    pub(super) fn leave(&self, state: &LockState) -> Request {
        if self.is_mutex() {
            return self.put(&self.key).query("release", &self.session).body(state.value.clone());
        }
        self.list(state, state.holders.iter().filter(|holder| **holder != self.session))
    }

    /// The request that deletes the lock's key, if unused. It returns `false` if the key has changed since `state`.
    pub(super) fn delete_if_unused(&self, state: &LockState) -> Option<Request> {
        let is_obsolete = state.index > 0 && state.is_unused() && !self.keeps_value;
        is_obsolete.then(|| Request::delete(KV).key(&self.key).query("cas", state.index))
    }

    fn put(&self, key: &str) -> Request {
        Request::put(KV).key(key).query("flags", self.flags())
    }

    fn list<'a>(&self, state: &LockState, holders: impl Iterator<Item = &'a String>) -> Request {
        let holders = holders.map(|holder| (holder.clone(), true)).collect();
        self.put(&self.key).query("cas", state.index).json(&Holders { limit: self.limit, holders: Some(holders) })
    }
}

/// Cleans a prefix like Go's `path.Join`, with which Consul makes its keys: no empty part, no `.`, and no `..` that can
/// be resolved.
pub fn clean_prefix(prefix: &str) -> String {
    let mut parts = Vec::new();
    for part in prefix.split('/') {
        match part {
            "" | "." => {}
            ".." if parts.last().is_some_and(|last| *last != "..") => {
                parts.pop();
            }
            part => parts.push(part),
        }
    }
    parts.join("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(json: &str) -> Vec<Pair> {
        serde_json::from_str(json).expect("rows")
    }

    /// The keys of a semaphore: its `.lock` and these contenders.
    fn semaphore(lock: &str, contenders: &[&str]) -> Vec<Pair> {
        let value = STANDARD.encode(lock);
        let mut json = format!(
            r#"[{{"LockIndex":0,"Key":"p/.lock","Flags":{SEMAPHORE_FLAGS},"Value":"{value}","CreateIndex":3,"ModifyIndex":9}}"#
        );
        for id in contenders {
            json += &format!(
                r#",{{"LockIndex":1,"Key":"p/{id}","Flags":{SEMAPHORE_FLAGS},"Value":null,"Session":"{id}","CreateIndex":4,"ModifyIndex":4}}"#
            );
        }
        rows(&(json + "]"))
    }

    fn shown(request: &Request) -> String {
        let query: Vec<String> = request.query.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let body = String::from_utf8_lossy(&request.body);
        format!("{} {}?{} {body}", request.method, &request.path[KV.len()..], query.join("&"))
    }

    #[test]
    fn a_mutex_is_one_locked_key() {
        let slots = Slots::new("p", 1).with_session("me".to_owned());
        let free = slots.read(&[]).expect("nothing is there");
        assert!(slots.is_free(&free) && !slots.is_held(&free));
        assert_eq!(slots.enter(), None);
        assert_eq!(shown(&slots.read_state()), "GET p/.lock?consistent= ");
        assert_eq!(shown(&slots.take(&free)), "PUT p/.lock?flags=3304740253564472344&acquire=me ");
        let row = |session: &str| {
            rows(&format!(
                r#"[{{"LockIndex":1,"Key":"p/.lock","Flags":{LOCK_FLAGS},"Value":null,"Session":"{session}","CreateIndex":3,"ModifyIndex":7}}]"#
            ))
        };
        let mine = slots.read(&row("me")).expect("a lock");
        assert!(slots.is_held(&mine) && !slots.is_free(&mine));
        assert_eq!(shown(&slots.leave(&mine)), "PUT p/.lock?flags=3304740253564472344&release=me ");
        let theirs = slots.read(&row("other")).expect("a lock");
        assert!(!slots.is_held(&theirs) && !slots.is_free(&theirs));
        assert_eq!(slots.delete_if_unused(&theirs), None);
        let released = slots.read(&row("")).expect("a lock");
        assert!(slots.is_free(&released));
        assert_eq!(shown(&slots.delete_if_unused(&released).expect("it is unused")), "DELETE p/.lock?cas=7 ");
        assert_eq!(slots.delete_if_unused(&free), None);
    }

    #[test]
    fn a_value_passes_from_holder_to_holder() {
        let slots = Slots::with_value("k").with_session("me".to_owned());
        let row = format!(
            r#"[{{"Key":"k","Flags":{LOCK_FLAGS},"Value":"dg==","LockIndex":1,"CreateIndex":3,"ModifyIndex":7}}]"#
        );
        let free = slots.read(&rows(&row)).expect("a lock");
        assert_eq!(shown(&slots.take(&free)), "PUT k?flags=3304740253564472344&acquire=me v");
        assert_eq!(shown(&slots.leave(&free)), "PUT k?flags=3304740253564472344&release=me v");
        assert_eq!(slots.delete_if_unused(&free), None);
    }

    #[test]
    fn a_semaphore_is_a_list_of_living_contenders() {
        let slots = Slots::new("p", 2).with_session("me".to_owned());
        assert_eq!(shown(&slots.read_state()), "GET p/?consistent=&recurse= ");
        let enter = slots.enter().expect("a contender's key");
        assert_eq!(shown(&enter), "PUT p/me?flags=16210313421097356768&acquire=me ");
        let none = slots.read(&semaphore("", &["me"])).expect("an empty list");
        let list = r#"{"Limit":2,"Holders":{"me":true}}"#;
        assert_eq!(shown(&slots.take(&none)), format!("PUT p/.lock?flags=16210313421097356768&cas=9 {list}"));

        let full = r#"{"Limit":2,"Holders":{"a":true,"b":true}}"#;
        let state = slots.read(&semaphore(full, &["a", "b", "me"])).expect("a list");
        assert!(!slots.is_free(&state) && !slots.is_held(&state));
        let state = slots.read(&semaphore(full, &["b", "me"])).expect("a list");
        assert!(slots.is_free(&state), "a is no longer a holder, since its key is gone");
        let take = shown(&slots.take(&state));
        assert!(take.ends_with(r#" {"Limit":2,"Holders":{"b":true,"me":true}}"#), "{take}");

        let held =
            slots.read(&semaphore(r#"{"Limit":2,"Holders":{"b":true,"me":true}}"#, &["b", "me"])).expect("a list");
        assert!(slots.is_held(&held) && !slots.is_free(&held));
        let leave = shown(&slots.leave(&held));
        assert!(leave.ends_with(r#"&cas=9 {"Limit":2,"Holders":{"b":true}}"#), "{leave}");
        assert_eq!(slots.delete_if_unused(&held), None);
        let dead = slots.read(&semaphore(full, &[])).expect("a list");
        assert_eq!(shown(&slots.delete_if_unused(&dead).expect("all are gone")), "DELETE p/.lock?cas=9 ");
    }

    #[test]
    fn what_others_use_otherwise_is_left_alone() {
        let mutex = Slots::new("p", 1).with_session("me".to_owned());
        let conflict = mutex.read(&semaphore("", &[])).expect_err("a semaphore");
        assert!(conflict.to_string().starts_with("Existing key does not match lock use: p/.lock has flags 0xe0f6"));
        let semaphore_of = |limit| Slots::new("p", limit).with_session("me".to_owned());
        let three = semaphore(r#"{"Limit":3,"Holders":null}"#, &[]);
        assert_eq!(semaphore_of(2).read(&three), Err(ConflictError::Limit { theirs: 3, ours: 2 }));
        assert!(semaphore_of(3).read(&three).is_ok());
        let broken = semaphore_of(2).read(&semaphore("nonsense", &[])).expect_err("no list");
        assert!(broken.to_string().starts_with("lock decoding failed: p/.lock: "), "{broken}");
    }

    #[test]
    fn prefixes_are_those_of_consul() {
        for (given, cleaned) in
            [("a", "a"), ("/a/b/", "a/b"), ("a//./b", "a/b"), ("a/../b", "b"), ("/", ""), ("..", "..")]
        {
            assert_eq!(clean_prefix(given), cleaned, "{given}");
        }
    }
}
