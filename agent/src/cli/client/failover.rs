//! Lets an operator's commands use another of the servers in `LICTOR_SERVERS`.

use lictor_config::LogLevel;
use lictor_pki::tls_error;
use lictor_runtime::console;
use reqwest::{Request, Response, Url};
use std::cell::Cell;

/// The routes of an agent that serve the same purpose at any server.
const SHARED_AGENT_PATHS: [&str; 2] = ["/v1/agent/members", "/v1/agent/force-leave/"];

/// The servers in a comma-separated list, beginning with `address`. Empty unless that is one of them.
pub(super) fn servers(list: &str, address: &str) -> Vec<Url> {
    let mut servers: Vec<Url> = list.split(',').filter_map(|server| server.trim().parse().ok()).collect();
    let Some(position) = servers.iter().position(|server| address.parse().as_ref() == Ok(server)) else {
        return Vec::new();
    };
    servers.rotate_left(position);
    servers
}

pub(super) struct Failover {
    servers: Vec<Url>,
    current: Cell<usize>,
}

impl Failover {
    pub(super) const fn new(servers: Vec<Url>) -> Self {
        Self { servers, current: Cell::new(0) }
    }

    pub(super) const fn has_alternatives(&self) -> bool {
        self.servers.len() > 1
    }

    /// Sends a request. Tries the next server only if no connection opens, so no request arrives twice.
    pub(super) async fn send(&self, http: &reqwest::Client, request: Request) -> reqwest::Result<Response> {
        if !self.has_alternatives() || is_for_one_agent(request.url().path()) {
            return http.execute(request).await;
        }
        for _ in 1..self.servers.len() {
            let Some(copy) = request.try_clone() else { break };
            let tried = self.current.get();
            match http.execute(self.addressed(copy)).await {
                Err(error) if error.is_connect() && tls_error(&error).is_none() => self.skip(tried),
                result => return result,
            }
        }
        http.execute(self.addressed(request)).await
    }

    /// The address of the server at which a request failed; `None` if there is no other server to fail over to.
    pub(super) fn address_of(&self, error: &reqwest::Error) -> Option<String> {
        self.has_alternatives().then_some(error.url()?.origin().ascii_serialization())
    }

    fn skip(&self, failed: usize) {
        self.current.set((failed + 1) % self.servers.len());
        let [failed, next] =
            [failed, self.current.get()].map(|position| self.servers[position].origin().ascii_serialization());
        console::write(LogLevel::Warn, &format!("Warning: {failed} cannot be reached; trying {next}"));
    }

    fn addressed(&self, mut request: Request) -> Request {
        let mut url = self.servers[self.current.get()].clone();
        url.set_path(request.url().path());
        url.set_query(request.url().query());
        *request.url_mut() = url;
        request
    }
}

/// Whether a route acts on the addressed agent, and so must not fail over: `lictor leave` would stop another server.
fn is_for_one_agent(path: &str) -> bool {
    path.contains("/v1/operator/raft/recover")
        || (path.contains("/v1/agent/") && !SHARED_AGENT_PATHS.iter().any(|shared| path.starts_with(shared)))
}
