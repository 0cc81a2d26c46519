//! `/follow`, the subscription of releases without `/subscribe/2`: a stream of [`AskedToFollow`] to a server, and one of
//! [`News`] back.

use super::client::Client;
use super::pool::ServerConnection;
use super::subscription::{ClientEnd, TIMEOUT};
use lictor_api::rpc::views::{Content, Duplex, Request, Update};
use lictor_api::rpc::{AskedToFollow, Failed, News};
use lictor_catalog::{Scope, Store};
use lictor_dispatch::cache::state::STALE;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::Duration;

pub(super) const PATH: &str = "/follow";

/// The client's end of `/follow`.
pub struct Feed {
    stream: ClientEnd,
    /// How stale the server's data may be.
    pub behind: Duration,
}

impl Client {
    /// Subscribes at a server with this token.
    ///
    /// # Errors
    /// [`Failed`]; refused by servers of earlier releases.
    pub async fn follow(&self, to: SocketAddr, token: &str) -> Result<Feed, Failed> {
        let connection = self.connect(to).await?;
        if !connection.paths.serve(PATH) {
            return Err(Failed::Refused(format!("the server at {to} is of an older release: upgrade it")));
        }
        Feed::open(connection, token).await
    }
}

impl Feed {
    pub(super) async fn open(connection: ServerConnection, token: &str) -> Result<Self, Failed> {
        let mut stream = ClientEnd::open(connection, PATH, token, TIMEOUT).await?;
        match tokio::time::timeout(TIMEOUT, stream.read()).await {
            Ok(Ok((News::Heard { ms }, _))) => Ok(Self { stream, behind: Duration::from_millis(ms) }),
            _ => Err(Failed::Lost),
        }
    }

    /// Requests the next change of a view.
    ///
    /// # Errors
    /// When the connection has ended.
    pub async fn ask(&self, part: &AskedToFollow) -> Result<(), Failed> {
        self.stream.write(&[part]).await
    }

    /// The next message, with the rows in it. May be dropped while it waits.
    ///
    /// # Errors
    /// When the connection has ended, or the message does not decode.
    pub async fn next(&mut self) -> Result<(News, Store), Failed> {
        self.stream.read().await
    }
}

/// Presents a [`Feed`] as a subscription, by matching its messages to the requests that were sent.
pub struct FeedAdapter {
    feed: Feed,
    /// The time of each open watch, and the fingerprint that it named.
    watches: HashMap<Scope, (u64, Option<u64>)>,
    heartbeat: Option<u64>,
    /// Whether the feed's first message, which `Feed::open` has read, was passed on.
    greeted: bool,
}

impl From<Feed> for FeedAdapter {
    fn from(feed: Feed) -> Self {
        Self { feed, watches: HashMap::new(), heartbeat: None, greeted: false }
    }
}

impl FeedAdapter {
    /// `None` for a message that no open request waits for.
    fn translate(&mut self, news: News, rows: &Store) -> Option<Update> {
        let (request, index, content) = match news {
            News::Heard { ms } => {
                self.feed.behind = Duration::from_millis(ms);
                (self.heartbeat.take()?, None, Content::Unchanged)
            }
            News::Changed { scope, whole, fingerprint } => {
                // The server also responds to watches that were replaced.
                self.watches.get(&scope).filter(|(_, known)| *known != Some(fingerprint))?;
                (self.watches.remove(&scope)?.0, Some(rows.index()), Content::Rows { scope, whole, fingerprint })
            }
            News::Refused { scope } => (self.watches.remove(&scope)?.0, None, Content::Overloaded(scope)),
            News::Unknown => (0, None, (self.feed.behind < STALE).then_some(Content::UnknownToken)?),
        };
        Some(Update::without_history(request, index, self.feed.behind, content))
    }
}

impl Duplex<Vec<Request>, (Update, Store)> for FeedAdapter {
    async fn send(&mut self, requests: Vec<Request>) -> Result<(), Failed> {
        let mut views = Vec::new();
        for request in requests {
            match request {
                Request::Heartbeat { sent } => self.heartbeat = Some(sent),
                Request::Watch { sent, view, .. } => {
                    self.watches.insert(view.scope.clone(), (sent, view.known.map(|(fingerprint, _)| fingerprint)));
                    views.push(view);
                }
            }
        }
        if views.is_empty() { Ok(()) } else { self.feed.stream.write(&views).await }
    }

    async fn receive(&mut self) -> Result<(Update, Store), Failed> {
        if !std::mem::replace(&mut self.greeted, true)
            && let Some(request) = self.heartbeat.take()
        {
            return Ok((
                Update::without_history(request, None, self.feed.behind, Content::Unchanged),
                Store::default(),
            ));
        }
        loop {
            let (news, rows) = self.feed.next().await?;
            if let Some(update) = self.translate(news, &rows) {
                return Ok((update, rows));
            }
        }
    }
}
