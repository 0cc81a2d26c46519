//! HTTP requests of the bridge to Consul.

use crate::net::lookup::lookup;
use crate::os::task::blocking;
use futures_util::future::BoxFuture;
use lictor_api::call::{Call, Reply};
use lictor_api::http::bridge::Connection;
use lictor_base::sync::lock;
use lictor_cloud::client::{Client, ClientError, Limits, Settings};
use lictor_dispatch::bridge::consul::TIMEOUT;
use lictor_dispatch::bridge::state::{SendError, Transport};
use percent_encoding::percent_decode_str;
use reqwest::Url;
use std::collections::BTreeMap;
use std::error::Error;
use std::fmt;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

/// Limits of a request to Consul, large enough for a snapshot. Callers apply shorter timeouts.
const LIMITS: Limits = Limits { timeout: Duration::from_secs(24 * 3600), size: 1 << 30 };

/// The HTTP client and the base URL for each Consul server, by its configured address.
type Clients = BTreeMap<String, (Client, Url)>;

/// Keeps the connections to each server until the settings change.
#[derive(Default)]
pub(crate) struct ConsulTransport(Mutex<(Connection, Clients)>);

/// Omits the fields, which hold credentials.
impl fmt::Debug for ConsulTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConsulTransport").finish_non_exhaustive()
    }
}

impl ConsulTransport {
    fn clients(&self, to: &Connection) -> MutexGuard<'_, (Connection, Clients)> {
        let mut cache = lock(&self.0);
        if cache.0 != *to {
            *cache = (to.clone(), Clients::new());
        }
        cache
    }

    async fn client(&self, to: &Connection, address: &str) -> Result<(Client, Url), Box<dyn Error + Send + Sync>> {
        if let Some(client) = self.clients(to).1.get(address) {
            return Ok(client.clone());
        }
        let mut url = Url::parse(address)?;
        let addresses = lookup(url.host_str().unwrap_or_default().trim_matches(['[', ']']), 0, TIMEOUT).await?.to_vec();
        if !to.server_name.is_empty() && url.scheme() == "https" {
            url.set_host(Some(&to.server_name))?;
        }
        let [ca, identity] = [&to.ca, &to.identity].map(|pem| (!pem.is_empty()).then(|| pem.clone().into_bytes()));
        let resolved = url.host_str().map(|host| (host.to_owned(), addresses));
        let client = (Client::new(&Settings { ca, identity, resolved, ..Settings::default() })?, url);
        self.clients(to).1.insert(address.to_owned(), client.clone());
        Ok(client)
    }

    async fn exchange(&self, to: &Connection, address: &str, call: &Call) -> Result<Reply, SendError> {
        let (client, mut url) =
            self.client(to, address).await.map_err(|error| SendError::NotSent(error.to_string()))?;

        url.set_path(&call.path.replace('\\', "%5C"));
        url.set_query(Some(&call.params.encode()));
        let request = http::Request::builder()
            .method(call.method.as_str())
            .uri(url.as_str())
            .header("x-consul-token", call.token.as_bytes());
        // A URL resolves `..`, with which a key could select another endpoint.
        let is_unchanged = percent_decode_str(url.path()).eq(percent_decode_str(&call.path));
        let request = match request.body(call.body.clone()) {
            Ok(request) if is_unchanged => request,
            _ => return Ok(Reply::text(400, "this path or token cannot be passed to Consul")),
        };

        let response = client.send(request, LIMITS).await.map_err(|error| {
            // Drop the cached client, so that the server's name is resolved again.
            self.clients(to).1.remove(address);
            if let ClientError::Connect(cause) = error {
                SendError::NotSent(cause)
            } else {
                SendError::Lost(error.to_string())
            }
        })?;

        let (head, body) = response.into_parts();
        let is_passed = |name: &str| {
            name.starts_with("x-consul-")
                || matches!(name, "content-type" | "content-security-policy" | "x-content-type-options")
        };
        let headers =
            head.headers.iter().filter(|(name, _)| is_passed(name.as_str()) && *name != "x-consul-default-acl-policy");
        let headers =
            headers.filter_map(|(name, value)| Some((name.to_string().into(), value.to_str().ok()?.to_owned().into())));
        Ok(Reply { headers: headers.collect(), body, ..Reply::empty(head.status.as_u16()) })
    }
}

impl Transport for ConsulTransport {
    fn send<'a>(
        &'a self,
        to: &'a Connection,
        address: &'a str,
        call: &'a Call,
    ) -> BoxFuture<'a, Result<Reply, SendError>> {
        Box::pin(self.exchange(to, address, call))
    }

    fn compute(&self, work: &mut dyn FnMut()) {
        blocking(work);
    }
}
