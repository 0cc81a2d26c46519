//! Runs the reads and writes of anti-entropy. Their results return as events.

use super::dispatch::Dispatcher;
use crate::handle::mailbox::Lane;
use crate::os::task;
use lictor_catalog::Command;
use lictor_core::event::Event;
use lictor_dispatch::sync::{self, Submitter, rows};
use lictor_local::{Credential, SyncTicket};
use std::sync::Arc;

fn send(dispatcher: &Dispatcher, event: Event) {
    let _ = dispatcher.handle.mailbox.push(Lane::Probes, event);
}

/// Sends a write to the leader.
pub(crate) fn push(dispatcher: &Arc<Dispatcher>, ticket: SyncTicket, command: Command, credential: Credential) {
    let host = Arc::clone(dispatcher);
    task::spawn(async move {
        let token = host.speakers.credential(&credential);
        let result = sync::submit(&*host, command, Submitter::Token(&token), || send(&host, Event::Held)).await;
        send(&host, Event::Pushed { ticket, result });
    });
}

/// Reads this node's services and checks from the catalog.
pub(crate) fn fetch(dispatcher: &Arc<Dispatcher>, ticket: SyncTicket, known: Option<u64>) {
    let host = Arc::clone(dispatcher);
    task::spawn(async move {
        let rows = rows::fetch_own_rows(&*host, known, || send(&host, Event::Held)).await;
        send(&host, Event::Fetched { ticket, rows });
    });
}
