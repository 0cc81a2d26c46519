//! A waiting line, the basis of `leader_election`, `barrier`, `queue` and `semaphore`. Copy it together with them.
//!
//! A session lives as long as its program, and expires soon after a crash. A place in line is a key that lives as long
//! as the session, numbered in the order of arrival. A client that is not first waits only for the key just before its
//! own to disappear, so each departure wakes one client, however long the line. Writes that depend on a place carry its
//! sequencer, and are refused if the place was lost, even if the client does not know that yet.
#![allow(dead_code, reason = "each of the programs needs a part of it")]

use reqwest::header::HeaderMap;
use reqwest::{Client, Method, RequestBuilder, Response, StatusCode};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinHandle;

pub(crate) type Error = Box<dyn std::error::Error + Send + Sync>;
pub(crate) type Result<T> = std::result::Result<T, Error>;

/// Maximum time for which the agent or the servers may be unavailable, including the longest wait for an answer.
const OUTAGE_MAX: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_millis(200);

/// The local agent.
#[derive(Clone)]
pub(crate) struct Agent {
    http: Client,
    url: String,
    ttl: Duration,
}

impl Agent {
    /// The agent at `CONSUL_HTTP_ADDR` (default `127.0.0.1:8500`), with the token in `CONSUL_HTTP_TOKEN`. Sessions live
    /// for `SESSION_TTL` seconds (default 10).
    pub(crate) fn nearby() -> Result<Self> {
        let address = std::env::var("CONSUL_HTTP_ADDR").unwrap_or_else(|_| "127.0.0.1:8500".to_owned());
        let ttl = std::env::var("SESSION_TTL").unwrap_or_else(|_| "10".to_owned()).parse()?;
        Self::at(address.trim_start_matches("http://"), Duration::from_secs(ttl))
    }

    pub(crate) fn at(address: &str, ttl: Duration) -> Result<Self> {
        // reqwest leaves the choice of the cryptography provider to the program.
        #[expect(deprecated, reason = "ring has no post-quantum key exchange")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        let token = std::env::var("CONSUL_HTTP_TOKEN").unwrap_or_default();
        let headers = HeaderMap::from_iter([("X-Consul-Token".parse()?, token.parse()?)]);
        let http = Client::builder().no_proxy().default_headers(headers).timeout(Duration::from_secs(90)).build()?;
        Ok(Self { http, url: format!("http://{address}"), ttl })
    }

    fn request(&self, method: Method, path: &str) -> RequestBuilder {
        self.http.request(method, format!("{}{path}", self.url))
    }

    /// Sends a request, and repeats it while the agent or all servers are unavailable. Only for requests that are safe
    /// to repeat.
    async fn ask(&self, request: RequestBuilder) -> Result<Response> {
        let attempts = async {
            loop {
                match request.try_clone().ok_or("a body that cannot be sent twice")?.send().await {
                    Ok(response) if !response.status().is_server_error() => return Ok(response),
                    _ => tokio::time::sleep(PAUSE).await,
                }
            }
        };
        tokio::time::timeout(OUTAGE_MAX, attempts)
            .await
            .map_err(|_over| "no agent, or no server behind it, for too long")?
    }

    /// The rows at this path and their index, once the index differs from `index`. If the path does not exist, there
    /// are no rows.
    async fn read(&self, path: &str, index: &str) -> Result<(Vec<Value>, String)> {
        let response = self.ask(self.request(Method::GET, &format!("{path}index={index}&wait=60s"))).await?;
        let now = response.headers().get("X-Consul-Index").ok_or("an answer without index")?.to_str()?.to_owned();
        match response.status() {
            StatusCode::NOT_FOUND => Ok((Vec::new(), now)),
            _ => Ok((response.error_for_status()?.json().await?, now)),
        }
    }

    /// The keys under a prefix in order, and their index.
    pub(crate) async fn keys(&self, prefix: &str, index: &str) -> Result<(Vec<String>, String)> {
        let (rows, index) = self.read(&format!("/v1/kv/{prefix}?keys&"), index).await?;
        Ok((rows.into_iter().filter_map(|key| key.as_str().map(str::to_owned)).collect(), index))
    }

    /// The value of a key, if it exists.
    pub(crate) async fn value(&self, key: &str) -> Result<Option<String>> {
        let response = self.ask(self.request(Method::GET, &format!("/v1/kv/{key}?raw"))).await?;
        match response.status() {
            StatusCode::NOT_FOUND => Ok(None),
            _ => Ok(Some(response.error_for_status()?.text().await?)),
        }
    }

    /// Waits until a key exists, or until it does not.
    pub(crate) async fn until(&self, key: &str, there: bool) -> Result<()> {
        let mut index = "0".to_owned();
        loop {
            let (rows, now) = self.read(&format!("/v1/kv/{key}?"), &index).await?;
            if rows.is_empty() != there {
                return Ok(());
            }
            index = now;
        }
    }

    /// Sends a write that is safe to repeat, and returns the answer.
    pub(crate) async fn write(&self, path: &str, body: String) -> Result<Response> {
        self.ask(self.request(Method::PUT, path).body(body)).await
    }

    /// Creates the key `<prefix><number>` with the next number. If there is no answer, the key may have been created
    /// all the same.
    pub(crate) async fn number(&self, prefix: &str, query: &str, value: &str) -> Result<String> {
        let path = format!("/v1/kv/{prefix}?sequence{query}");
        Ok(self.request(Method::PUT, &path).body(value.to_owned()).send().await?.error_for_status()?.json().await?)
    }

    /// The proof that this client holds the lock on this key.
    pub(crate) async fn sequencer(&self, key: &str) -> Result<String> {
        let response = self.ask(self.request(Method::GET, &format!("/v1/lock/sequencer/{key}"))).await?;
        let held: Value = response.error_for_status()?.json().await?;
        Ok(held["Sequencer"].as_str().ok_or("no sequencer")?.to_owned())
    }
}

/// A session that is renewed until this value is dropped. Its keys are then deleted.
pub(crate) struct Session {
    id: String,
    agent: Agent,
    renewal: JoinHandle<()>,
}

impl Session {
    pub(crate) async fn begin(agent: &Agent) -> Result<Self> {
        let ttl = agent.ttl;
        let wanted = json!({"TTL": format!("{}s", ttl.as_secs()), "Behavior": "delete"});
        // If the request is repeated, the superfluous session expires by itself.
        let made = agent.write("/v1/session/create", wanted.to_string()).await?.error_for_status()?;
        let made: Value = made.json().await?;
        let id = made["ID"].as_str().ok_or("no session")?.to_owned();
        let renewer = agent.clone();
        let path = format!("/v1/session/renew/{id}");
        let renewal = tokio::spawn(async move {
            loop {
                tokio::time::sleep(ttl / 3).await;
                // If the renewal is too late, the client notices that its key is gone.
                let _ = renewer.request(Method::PUT, &path).timeout(ttl).send().await;
            }
        });
        Ok(Self { id, agent: agent.clone(), renewal })
    }

    pub(crate) async fn end(self) -> Result<()> {
        self.agent.write(&format!("/v1/session/destroy/{}", self.id), String::new()).await?.error_for_status()?;
        Ok(())
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.renewal.abort();
    }
}

/// A place in the line under a prefix.
pub(crate) struct Place {
    agent: Agent,
    prefix: String,
    pub(crate) key: String,
}

impl Place {
    /// Takes the last place. If this fails, the place may have been taken all the same: end the session, and start
    /// again.
    pub(crate) async fn take(session: &Session, prefix: &str, who: &str) -> Result<Self> {
        let agent = session.agent.clone();
        let key = agent.number(prefix, &format!("&acquire={}", session.id), who).await?;
        Ok(Self { agent, prefix: prefix.to_owned(), key })
    }

    /// Waits to be first. Returns the number of departures that woke it.
    pub(crate) async fn first(&self) -> Result<usize> {
        for woken in 0.. {
            let (keys, _) = self.agent.keys(&self.prefix, "0").await?;
            let place = keys.iter().position(|key| *key == self.key).ok_or("the place in line is lost")?;
            let Some(before) = place.checked_sub(1) else { return Ok(woken) };
            self.agent.until(&keys[before], false).await?;
        }
        Err("a line without end".into())
    }

    /// Waits until the place is lost because its session has ended.
    pub(crate) async fn lost(&self) -> Result<()> {
        self.agent.until(&self.key, false).await
    }

    /// Gives up the place, but keeps the session.
    pub(crate) async fn leave(self) -> Result<()> {
        let request = self.agent.request(Method::DELETE, &format!("/v1/kv/{}", self.key));
        self.agent.ask(request).await?.error_for_status()?;
        Ok(())
    }
}

/// Waits for SIGTERM or Ctrl-C.
pub(crate) async fn shutdown_signal() -> Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        _ = terminate.recv() => Ok(()),
        heard = tokio::signal::ctrl_c() => Ok(heard?),
    }
}
