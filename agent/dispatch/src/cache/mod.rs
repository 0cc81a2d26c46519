//! The client cache, and the reads that an agent serves without forwarding them: DNS, `?cached` and `?stale`.
//!
//! | Module | Purpose |
//! |---|---|
//! | `state` | the cached views and responses, their budget and files, and the decision on each look-up |
//! | `dns`, `outage` | the rows for a DNS answer, also while no leader confirms any |
//! | `cached`, `reads` | HTTP reads at a client agent |
//! | `lookup`, `missing`, `remote` | fetches of views, their rate limit for unknown names, and other datacenters |
//! | `subscription` | the task that updates views, by deltas if they are large |
//! | `refresh` | the task that updates responses by blocking queries, and completes fetches of remote views |
//! | `views` | the server's side of fetches and subscriptions |
//!
//! # States of a view
//!
//! | `Subscription` | After | Served without a fetch | Persisted |
//! |---|---|---|---|
//! | `None` | a fetch | no, apart from a missing address for one second | no |
//! | `Inactive` | the decision to subscribe; a refused watch; an idle hour | while no server is reachable | yes |
//! | `Live` | a watch on recent rows, or a server's confirmation of a watch | yes | yes |
//!
//! A look-up is served, fetches, waits for a running fetch, or fails. `Entries::decide` chooses from this state, the
//! view's age and the connectivity that the table of servers reports. A failed fetch falls back to the last rows.
//!
//! # Invariants
//!
//! - A view never returns to an older state of the same history, even after an eviction. A new history, as after a
//!   restore, drops all rows.
//! - Views are dropped when the DNS token changes, and are not served once it has expired. With the `down_policy`
//!   `deny`, neither is content that no leader has confirmed lately.
//! - For one second after a write by this agent, a view from before it is served only if the servers provide none.
//! - A DNS answer that may lack instances has the TTL 0, and is never NXDOMAIN.

pub(crate) mod cached;
pub mod dns;
pub mod lookup;
mod missing;
mod outage;
pub(crate) mod reads;
pub mod refresh;
pub(crate) mod remote;
pub mod state;
pub mod subscription;
pub mod views;
