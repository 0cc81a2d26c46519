//! Runs the watches of one proxy.

use crate::assembly::{Assembly, SnapshotError, Source};
use crate::data::Data;
use crate::resource::Resource;
use crate::snapshot::Snapshot;
use futures_util::stream::{self, Stream};
use std::collections::HashMap;
use std::pin::Pin;
use std::task::{Context, Poll};

/// The snapshots of a proxy, each different from the one before. An error says why there is none for now; the previous
/// snapshot stays valid. The stream never ends.
///
/// `open` starts a [`watch`](crate::watch) of a resource, or subscribes to a shared one. It is dropped when the proxy
/// no longer needs the resource. [`Resource::Direct`] needs [`watch_direct`](crate::watch_direct) instead.
pub fn follow<W: Stream<Item = Data>>(
    source: Source,
    open: impl FnMut(&Resource) -> W,
) -> impl Stream<Item = Result<Snapshot, SnapshotError>> {
    snapshots(source, open, false)
}

/// As [`follow`], for a proxy that enforces [`EXT_AUTHZ`](crate::EXT_AUTHZ), and calls no instance directly.
pub fn follow_for_envoy<W: Stream<Item = Data>>(
    source: Source,
    open: impl FnMut(&Resource) -> W,
) -> impl Stream<Item = Result<Snapshot, SnapshotError>> {
    snapshots(source, open, true)
}

fn snapshots<W: Stream<Item = Data>>(
    source: Source,
    open: impl FnMut(&Resource) -> W,
    is_envoy: bool,
) -> impl Stream<Item = Result<Snapshot, SnapshotError>> {
    let mut watcher = SnapshotWatcher {
        source,
        is_envoy,
        open,
        watches: HashMap::new(),
        data: HashMap::new(),
        snapshot: None,
        incomplete: None,
        is_stale: true,
    };
    stream::poll_fn(move |context| watcher.poll(context).map(Some))
}

struct SnapshotWatcher<F, W> {
    source: Source,
    is_envoy: bool,
    open: F,
    watches: HashMap<Resource, Pin<Box<stream::Fuse<W>>>>,
    data: HashMap<Resource, Data>,
    /// The last snapshot (`snapshot`) and the last error (`incomplete`) that were reported.
    snapshot: Option<Snapshot>,
    incomplete: Option<SnapshotError>,
    /// Whether data has changed since the last assembly.
    is_stale: bool,
}

impl<F: FnMut(&Resource) -> W, W: Stream<Item = Data>> SnapshotWatcher<F, W> {
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Result<Snapshot, SnapshotError>> {
        loop {
            for (resource, watch) in &mut self.watches {
                while let Poll::Ready(Some(data)) = watch.as_mut().poll_next(context) {
                    self.data.insert(resource.clone(), data);
                    self.is_stale = true;
                }
            }
            if !std::mem::take(&mut self.is_stale) {
                return Poll::Pending;
            }
            if let Some(change) = self.assemble() {
                return Poll::Ready(change);
            }
        }
    }

    fn assemble(&mut self) -> Option<Result<Snapshot, SnapshotError>> {
        let mut assembly = Assembly::new(&self.data);
        let result = assembly.snapshot(&self.source, self.is_envoy, self.snapshot.as_ref());
        let Assembly { needs, is_waiting, .. } = assembly;

        // Close unused watches only after a complete attempt: one that waits for data may need more resources.
        if !is_waiting {
            self.watches.retain(|resource, _| needs.contains(resource));
            self.data.retain(|resource, _| needs.contains(resource));
        }
        for resource in needs {
            let open = |resource: &Resource| Box::pin(stream::StreamExt::fuse((self.open)(resource)));
            self.watches.entry(resource).or_insert_with_key(open);
        }

        match result {
            Ok(snapshot) => {
                self.incomplete = None;
                (self.snapshot.as_ref() != Some(&snapshot)).then(|| Ok(self.snapshot.insert(snapshot).clone()))
            }
            Err(failure) => {
                let new = failure.filter(|incomplete| self.incomplete.as_ref() != Some(incomplete))?;
                Some(Err(self.incomplete.insert(new).clone()))
            }
        }
    }
}
