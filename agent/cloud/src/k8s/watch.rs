//! Lists a collection, and then watches it from the version of the list.

use super::access::{self, Connection};
use super::error_code;
use crate::Error;
use crate::api::Api;
use crate::client::{ClientError, retry_after};
use http::StatusCode;
use serde::Deserialize;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const API: Api = Api { name: "the Kubernetes API", permissions: "list and watch", error_code };
/// Number of objects requested per page. It is reduced if a response is too large.
const PAGE_SIZE: usize = 200;
const OBJECTS_MAX: usize = 200_000;
/// Maximum size of a watch event, in bytes. etcd stores objects of up to 1.5 MiB, in a denser encoding than JSON.
const EVENT_MAX: usize = 8 << 20;
/// The API server ends a watch after this time, so one that lasts much longer has lost its connection.
const WATCH_TIME: Duration = Duration::from_secs(45);
const WATCH_TIMEOUT: Duration = Duration::from_secs(55);
/// How often the collection is listed again. After a restore of etcd, a watch from a later version gets no events.
const LIST_INTERVAL: Duration = Duration::from_secs(300);
/// The least time between the starts of two lists (`LIST_DELAY`) and of two watches (`WATCH_DELAY`).
const LIST_DELAY: Duration = Duration::from_secs(3);
const WATCH_DELAY: Duration = Duration::from_millis(500);

/// The namespace of an object, empty if its kind has none, and its name.
pub type Key = (String, String);

/// An update of a watched collection.
pub enum Event<T> {
    /// All objects.
    Listed(BTreeMap<Key, T>),
    /// `None` if the object was deleted.
    Changed(Key, Option<T>),
    /// The objects are unknown until the next list.
    Failed(Error),
}

#[derive(Deserialize)]
struct List<'a> {
    metadata: Metadata,
    /// The field may be null but must be present, since a document without it is not a list.
    #[serde(borrow, deserialize_with = "Option::deserialize")]
    items: Option<Vec<&'a RawValue>>,
}

#[derive(Deserialize)]
struct WatchEvent<'a> {
    r#type: String,
    #[serde(borrow)]
    object: &'a RawValue,
}

/// Any object, or the `Status` of an error.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Object {
    metadata: Metadata,
    code: u16,
    details: Details,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Details {
    retry_after_seconds: u64,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Metadata {
    namespace: String,
    name: String,
    uid: String,
    resource_version: String,
    r#continue: Option<String>,
}

/// One API server. Its credentials are read again for each list and each watch, since they expire.
pub struct Cluster {
    kubeconfig: Option<String>,
    server: String,
}

impl Cluster {
    /// The cluster of a kubeconfig file, by default that of `kubectl`, or else of this pod.
    pub async fn find(kubeconfig: Option<String>) -> Result<Self, Error> {
        Ok(Self { server: access::find(kubeconfig.as_deref()).await?.server, kubeconfig })
    }

    /// The objects of a collection, such as `api/v1/services`, that match a field selector. `decode` gets their JSON.
    ///
    /// # Errors
    /// [`Error`], also if the collection cannot be watched.
    pub async fn select<T>(&self, path: &str, fields: &str, decode: fn(&str) -> T) -> Result<BTreeMap<Key, T>, Error> {
        let collection = self.connect(path).await?;
        let (objects, version) = collection.list(Some(fields), decode).await?;
        collection.open_watch(&version).await.map(|_| objects)
    }

    /// The UID of one object, such as `api/v1/namespaces/kube-system`.
    pub async fn uid(&self, path: &str) -> Result<String, Error> {
        let Collection { connection, path } = self.connect(path).await?;
        let Object { metadata, .. } = API.decode(&connection.get(API, &path, &[]).await?)?;
        Ok(metadata.uid)
    }

    /// Reports the objects of a collection and their changes. Failures are reported too, and retried.
    pub async fn watch<T>(&self, path: &str, decode: fn(&str) -> T, report: impl Fn(Event<T>)) -> Infallible {
        loop {
            let delay = sleep(LIST_DELAY);
            if let Err(error) = self.list_and_watch(path, decode, &report).await {
                report(Event::Failed(error));
            }
            delay.await;
        }
    }

    /// Lists the collection, and then watches it until a new list is needed.
    async fn list_and_watch<T>(
        &self,
        path: &str,
        decode: fn(&str) -> T,
        report: &impl Fn(Event<T>),
    ) -> Result<(), Error> {
        let collection = self.connect(path).await?;
        let (objects, mut version) = collection.list(None, decode).await?;
        let mut response = collection.open_watch(&version).await?;
        // Reported only after the watch has opened, so that credentials that may list but not watch fail consistently.
        report(Event::Listed(objects));

        let watches = async {
            while let Some(events) = response {
                let delay = sleep(WATCH_DELAY);
                let Some(last) = read_events(events, version, decode, report).await? else { break };
                delay.await;
                response = self.connect(path).await?.open_watch(&last).await?;
                version = last;
            }
            Ok(())
        };
        timeout(LIST_INTERVAL, watches).await.unwrap_or(Ok(()))
    }

    async fn connect<'a>(&self, path: &'a str) -> Result<Collection<'a>, Error> {
        let access = access::find(self.kubeconfig.as_deref()).await?;
        if access.server != self.server {
            return Err(Error::Kubeconfig("names another cluster than at the start: switch back, or restart"));
        }
        Ok(Collection { connection: access.connect().await?, path: path.split('/').collect() })
    }
}

struct Collection<'a> {
    connection: Connection,
    path: Vec<&'a str>,
}

impl Collection<'_> {
    /// The objects of all pages, and their version.
    async fn list<T>(&self, fields: Option<&str>, decode: fn(&str) -> T) -> Result<(BTreeMap<Key, T>, String), Error> {
        let mut objects = BTreeMap::new();
        let mut token = None::<String>;
        let mut size = PAGE_SIZE;
        let mut count = 0;
        while count < OBJECTS_MAX {
            let limit = size.to_string();
            let query = [("fieldSelector", fields), ("limit", Some(&limit)), ("continue", token.as_deref())];
            let body = match self.connection.get(API, &self.path, &query).await {
                Err(Error::Request { cause: ClientError::TooLarge(_), .. }) if size > 1 => {
                    size = size.div_ceil(4);
                    continue;
                }
                result => result?,
            };

            let list: List<'_> = API.decode(&body)?;
            for item in list.items.into_iter().flatten() {
                let Object { metadata, .. } = API.decode(item.get().as_bytes())?;
                objects.insert((metadata.namespace, metadata.name), decode(item.get()));
            }

            token = list.metadata.r#continue.filter(|token| !token.is_empty());
            count += size;
            if token.is_none() {
                return Ok((objects, list.metadata.resource_version));
            }
        }
        Err(Error::TooMany(OBJECTS_MAX))
    }

    /// Opens a watch; `None` if `version` has expired. A throttled request is retried, since a new list costs more.
    async fn open_watch(&self, version: &str) -> Result<Option<reqwest::Response>, Error> {
        let seconds = WATCH_TIME.as_secs().to_string();
        let query = [
            ("watch", "true"),
            ("resourceVersion", version),
            ("allowWatchBookmarks", "true"),
            ("timeoutSeconds", &seconds),
        ];
        let request = self.connection.request(&self.path, &query.map(|(name, value)| (name, Some(value))))?;
        let mut waited = Duration::ZERO;

        loop {
            let response = self.connection.client.open(request.clone(), WATCH_TIMEOUT).await.map_err(failed)?;
            let requested_delay = retry_after(response.headers());
            let is_throttled = response.status() == StatusCode::TOO_MANY_REQUESTS || requested_delay.is_some();
            match response.status() {
                StatusCode::OK => return Ok(Some(response)),
                StatusCode::GONE => return Ok(None),
                _ if is_throttled && waited < WATCH_TIME => {
                    let delay = retry_delay(requested_delay.unwrap_or(LIST_DELAY));
                    sleep(delay).await;
                    waited += delay;
                }
                status => return Err(API.status_error(status, &[])),
            }
        }
    }
}

fn retry_delay(requested: Duration) -> Duration {
    requested.clamp(WATCH_DELAY, WATCH_TIME)
}

fn failed(cause: impl Into<ClientError>) -> Error {
    Error::Request { api: API.name, cause: cause.into() }
}

/// Reports the events of one watch. Returns the resource version to resume from; `None` if that has expired.
async fn read_events<T>(
    mut response: reqwest::Response,
    mut version: String,
    decode: fn(&str) -> T,
    report: &impl Fn(Event<T>),
) -> Result<Option<String>, Error> {
    let mut line = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(failed)? {
        for fragment in chunk.split_inclusive(|byte| *byte == b'\n') {
            line.extend_from_slice(fragment);
            if line.len() > EVENT_MAX {
                return Err(failed(ClientError::TooLarge(EVENT_MAX)));
            }
            if !line.ends_with(b"\n") {
                continue;
            }

            let WatchEvent { r#type, object } = API.decode(&line)?;
            let Object { metadata, code, details } = API.decode(object.get().as_bytes())?;
            let key = (metadata.namespace, metadata.name);
            match (r#type.as_str(), StatusCode::from_u16(code)) {
                ("ADDED" | "MODIFIED", _) => report(Event::Changed(key, Some(decode(object.get())))),
                ("DELETED", _) => report(Event::Changed(key, None)),
                ("BOOKMARK", _) => {}
                ("ERROR", Ok(StatusCode::GONE)) => return Ok(None),
                ("ERROR", Ok(StatusCode::TOO_MANY_REQUESTS)) => {
                    sleep(retry_delay(Duration::from_secs(details.retry_after_seconds))).await;
                    return Ok(Some(version));
                }
                ("ERROR", Ok(status)) => return Err(API.status_error(status, object.get().as_bytes())),
                _ => return Err(Error::Response(API.name)),
            }
            version = metadata.resource_version;
            line.clear();
        }
    }
    if line.is_empty() { Ok(Some(version)) } else { Err(Error::Response(API.name)) }
}
