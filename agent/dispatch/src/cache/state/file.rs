//! The files that persist the client cache across restarts: magic, format number, CRC-32C of the rest, then the
//! content. The token's permissions have a file of their own, so that earlier releases can still read the views.

use super::budget::Entry;
use super::history::{Confirmation, Position};
use super::remote::{RemoteKey, RemoteRows, RemoteView};
use super::{CachedView, Entries, Subscription};
use lictor_api::acl::{Permissions, digest};
use lictor_api::rpc::views::History;
use lictor_api::rpc::{self, Malformed};
use lictor_base::time::Instant;
use lictor_catalog::acl::Rights;
use lictor_catalog::{Index, Restore, Scope, Store};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

const MAGIC: &[u8; 8] = b"lictorPT";
const FORMAT: u32 = 3;
const PERMISSIONS_MAGIC: &[u8; 8] = b"lictorDP";
const PERMISSIONS_FORMAT: u32 = 1;

fn seal(magic: &[u8; 8], format: u32, content: &[u8]) -> Vec<u8> {
    [&magic[..], &format.to_le_bytes(), &crc32c::crc32c(content).to_le_bytes(), content].concat()
}

/// The format and the content of a file.
fn unseal<'a>(magic: &[u8; 8], bytes: &'a [u8]) -> Result<(u32, &'a [u8]), Malformed> {
    let (format, rest) = bytes.strip_prefix(magic).and_then(<[u8]>::split_first_chunk).ok_or(Malformed)?;
    let (checksum, content) = rest.split_first_chunk().ok_or(Malformed)?;
    if crc32c::crc32c(content) != u32::from_le_bytes(*checksum) {
        return Err(Malformed);
    }
    Ok((u32::from_le_bytes(*format), content))
}

#[derive(Default, Serialize, Deserialize)]
struct Header {
    token_digest: [u8; 32],
    token_expires_ms: Option<u64>,
    history: Option<History>,
    /// The highest index of a view that is not in the file.
    evicted_index: Index,
}

#[derive(Serialize, Deserialize)]
struct ViewHeader {
    scope: Scope,
    index: Index,
    confirmed_unix_ms: u64,
}

#[derive(Serialize, Deserialize)]
struct RemoteHeader {
    key: RemoteKey,
    datacenter: String,
    confirmed_unix_ms: u64,
}

fn encode_stores<H>(views: Vec<(H, Arc<Store>)>) -> Vec<(H, Vec<u8>)> {
    views.into_iter().map(|(view, store)| (view, store.chunks().flatten().collect())).collect()
}

fn decode_stores<H>(views: Vec<(H, Vec<u8>)>) -> Result<Vec<(H, Arc<Store>)>, Malformed> {
    let decode = |(view, chunks): (H, Vec<u8>)| {
        let mut store = Restore::whole(&chunks).or(Err(Malformed))?;
        // Earlier releases saved the definitions of checks.
        store.hide_definitions();
        Ok((view, Arc::new(store)))
    };
    views.into_iter().map(decode).collect()
}

/// The content in format 2: the header, and each view with its encoded store. Format 3 appends the remote views.
type Content = (Header, Vec<(ViewHeader, Vec<u8>)>);
/// Format 1: the token's digest, one time of confirmation for all views, and the views.
type FirstContent = ([u8; 32], u64, Vec<(Scope, Vec<u8>)>);

/// A snapshot of the cache, which can be encoded without holding its lock.
pub struct Snapshot {
    header: Header,
    views: Vec<(ViewHeader, Arc<Store>)>,
    remote: Vec<(RemoteHeader, Arc<Store>)>,
    permissions: Option<Permissions>,
}

impl Snapshot {
    pub fn encode(self) -> Vec<u8> {
        let content: Content = (self.header, encode_stores(self.views));
        seal(MAGIC, FORMAT, &rpc::encode(&(content, encode_stores(self.remote))))
    }

    /// Encodes the DNS token's permissions for [`Entries::restore_permissions`]; `None` if they are not known.
    pub fn encode_permissions(&self) -> Option<Vec<u8>> {
        let content = rpc::encode(&(self.header.token_digest, self.permissions.as_ref()?.rights()?));
        Some(seal(PERMISSIONS_MAGIC, PERMISSIONS_FORMAT, &content))
    }

    fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let (format, content) = unseal(MAGIC, bytes)?;
        let ((header, views), remote) = match format {
            1 => (migrate(rpc::decode(content)?), Vec::new()),
            2 => (rpc::decode(content)?, Vec::new()),
            FORMAT => rpc::decode(content)?,
            _ => return Err(Malformed),
        };
        Ok(Self { header, views: decode_stores(views)?, remote: decode_stores(remote)?, permissions: None })
    }
}

fn migrate((token_digest, confirmed_unix_ms, views): FirstContent) -> Content {
    let view = |(scope, chunks)| (ViewHeader { scope, index: Index(0), confirmed_unix_ms }, chunks);
    (Header { token_digest, ..Header::default() }, views.into_iter().map(view).collect())
}

impl Entries {
    /// A snapshot, if any rows have changed since the last one.
    pub fn to_save(&mut self, now: Instant, unix_ms: u64) -> Option<Snapshot> {
        if !std::mem::take(&mut self.has_unsaved_changes) {
            return None;
        }

        let date = |age: Duration| unix_ms.saturating_sub(u64::try_from(age.as_millis()).unwrap_or(u64::MAX));
        let mut evicted_index = self.evicted_index;
        let mut views = Vec::new();
        for (scope, view) in self.views.iter() {
            let cached = if view.is_subscribed() { view.cached_rows(now) } else { None };
            let Some(cached) = cached else {
                evicted_index = evicted_index.max(view.index);
                continue;
            };
            let confirmed_unix_ms = date(cached.age);
            views.push((ViewHeader { scope: scope.clone(), index: view.index, confirmed_unix_ms }, cached.store));
        }

        let remote = self.remote.iter().filter(|(_, view)| !view.is_missing()).map(
            |(key, RemoteView { rows, requested, .. })| {
                let datacenter = rows.datacenter.to_string();
                let confirmed_unix_ms = date(rows.age_after(requested.age(now)));
                (RemoteHeader { key: key.clone(), datacenter, confirmed_unix_ms }, Arc::clone(&rows.store))
            },
        );

        let token_digest = digest(self.token.reveal());
        let token_expires_ms = self.token_expires_ms;
        Some(Snapshot {
            header: Header { token_digest, token_expires_ms, history: self.position.history, evicted_index },
            views,
            remote: remote.collect(),
            permissions: self.permissions.clone(),
        })
    }

    /// Makes [`Entries::to_save`] return a snapshot even if only the times of confirmation have changed.
    pub fn mark_unsaved(&mut self) {
        self.has_unsaved_changes |= !self.is_empty() || !self.remote.is_empty();
    }

    /// Replaces the views by those of a file, if it is for the same token.
    ///
    /// # Errors
    /// [`Malformed`]: the cache is unchanged.
    pub fn restore(&mut self, bytes: &[u8], now: Instant, unix_ms: u64) -> Result<(), Malformed> {
        let Snapshot { header, views, remote, .. } = Snapshot::decode(bytes)?;
        if header.token_digest != digest(self.token.reveal()) {
            return Ok(());
        }

        self.position = Position { history: header.history, index: header.evicted_index, ..Position::default() };
        self.forget();
        let confirmation = |date| Confirmation::new(now, Duration::from_millis(unix_ms.saturating_sub(date)));

        for (RemoteHeader { key, datacenter, confirmed_unix_ms }, store) in remote {
            let rows = RemoteRows {
                datacenter: datacenter.into(),
                store,
                is_stale: false,
                source_age: Duration::ZERO,
                duration: Duration::ZERO,
            };
            self.remote.insert(key, RemoteView { rows, requested: confirmation(confirmed_unix_ms), used: now });
        }

        for (ViewHeader { scope, index, confirmed_unix_ms }, store) in views {
            let confirmed = confirmation(confirmed_unix_ms);
            let index = index.max(store.index());
            self.position.index = self.position.index.max(index);
            self.position.confirmed = self.position.confirmed.max(confirmed);
            let last_change = store.last_change();
            let rows = store.fingerprint().map(|fingerprint| (store, fingerprint));
            let view = CachedView {
                rows,
                last_change,
                index,
                confirmed,
                subscription: Subscription::Inactive,
                ..self.detach(&scope, now)
            };
            // Without a history, an equal fingerprint may be that of another cluster's rows.
            self.attach(scope, CachedView { needs_full_update: header.history.is_none(), ..view });
        }

        self.position.reached = self.position.confirmed;
        self.token_expires_ms = header.token_expires_ms;
        self.has_unsaved_changes = false;
        Ok(())
    }

    /// After [`Entries::restore`]: takes the permissions of a file, if it is for the same token.
    ///
    /// # Errors
    /// [`Malformed`]: the cache is unchanged.
    pub fn restore_permissions(&mut self, bytes: &[u8]) -> Result<(), Malformed> {
        let (PERMISSIONS_FORMAT, content) = unseal(PERMISSIONS_MAGIC, bytes)? else { return Err(Malformed) };
        let (token_digest, rights): ([u8; 32], Rights) = rpc::decode(content)?;
        if token_digest == digest(self.token.reveal()) {
            self.permissions = Some(rights.into());
        }
        Ok(())
    }
}
