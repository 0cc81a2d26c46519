//! `watches` of the configuration: the agent queries its own HTTP API, and passes changes to a program or an HTTP
//! address.

use super::child::{self, Program};
use super::client::{Client, ClientError, Options, causes};
use super::os::process::describe_exit;
use super::verb::CommandError;
use super::watch::{self, WatchQuery, Watcher};
use clap::Command;
use clap::error::{ContextKind, ErrorKind};
use lictor_base::cause::cause;
use lictor_base::time::parse_duration;
use lictor_config::Resolved;
use lictor_config::dial::with_host;
use lictor_pki::ServerTrust;
use lictor_runtime::serve::http::local::LocalApi;
use reqwest::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use reqwest::{Method, Url};
use serde_json::{Map, Value};
use std::time::Duration;
use tokio::sync::oneshot;

/// Default timeout of a request to an HTTP address.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// One watch, ready to start.
pub(crate) struct Watch {
    client: Client,
    watched: WatchQuery,
    handler: Handler,
}

/// What receives the changes.
enum Handler {
    Program(Program),
    Http { client: reqwest::Client, method: Method, url: Url },
}

/// What is wrong with the definition of a watch.
#[derive(Debug, thiserror::Error)]
enum DefinitionError {
    #[error("expected a block, got {0}")]
    NoBlock(Value),
    #[error("invalid key {0:?}")]
    UnknownKey(String),
    #[error("{}", .0.to_string().lines().next().unwrap_or_default())]
    Flag(clap::Error),
    #[error(transparent)]
    Query(#[from] CommandError),
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("args are missing: what is to run?")]
    NoProgram,
    #[error("http_handler_config is missing")]
    NoHttpConfig,
    #[error("http_handler_config: {0}")]
    HttpConfig(#[from] HttpConfigError),
    #[error("handler_type: {0:?} is neither script nor http")]
    HandlerType(String),
}

#[derive(Debug, thiserror::Error)]
enum HttpConfigError {
    #[error("expected one block")]
    NoBlock,
    #[error("invalid key {0:?}")]
    UnknownKey(String),
    /// The value is left out, since a URL or header may hold a credential.
    #[error("{key}: {source}")]
    Value { key: String, source: Box<dyn std::error::Error + Send + Sync> },
    #[error("path is missing: where is it to go?")]
    NoPath,
    #[error("{}", causes(.0))]
    Client(#[from] reqwest::Error),
}

/// Why a handler has failed to process a change.
#[derive(Debug, thiserror::Error)]
enum HandlerError {
    #[error("{}", cause(.0))]
    Start(#[from] std::io::Error),
    #[error("{}", describe_exit(*.0))]
    Exit(std::process::ExitStatus),
    #[error("{url}: {}", causes(.source))]
    Request { url: Url, source: reqwest::Error },
    #[error("{url} answered {status}")]
    Status { url: Url, status: reqwest::StatusCode },
}

/// All watches of the configuration, each as it is written and ready to start.
///
/// # Errors
/// [`CommandError::Refused`] for the first that is not valid.
pub(crate) fn read(config: &Resolved) -> Result<Vec<(Value, Watch)>, CommandError> {
    let parse = |watch: &Value| match watch {
        Value::Object(watch) => Watch::read(watch),
        other => Err(DefinitionError::NoBlock(other.clone())),
    };
    let numbered = config.watches.iter().enumerate().map(|(position, watch)| match parse(watch) {
        Ok(read) => Ok((watch.clone(), read)),
        Err(problem) => Err(CommandError::Refused(format!("watches: number {}: {problem}", position + 1))),
    });
    numbered.collect()
}

/// The running watches, each with its definition in the configuration.
pub(crate) struct Watches {
    api: LocalApi,
    running: Vec<(Value, oneshot::Sender<()>)>,
}

impl Watches {
    pub(crate) const fn new(api: LocalApi) -> Self {
        Self { api, running: Vec::new() }
    }

    /// Starts the watches that the configuration has, and stops those that it no longer has. An unchanged watch keeps
    /// running, so its handler is not invoked again for the same data.
    ///
    /// # Errors
    /// As [`read`]; then nothing is changed.
    pub(crate) fn update(&mut self, config: &Resolved) -> Result<(), CommandError> {
        let watched = read(config)?;
        let mut before = std::mem::take(&mut self.running);
        for (written, watch) in watched {
            let running = match before.iter().position(|(known, _)| *known == written) {
                Some(position) => before.swap_remove(position),
                None => (written, watch.start(self.api.clone())),
            };
            self.running.push(running);
        }
        // What is left in `before` ends, as its senders are dropped.
        Ok(())
    }
}

fn plain(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// One value, or a list of them.
fn listed(value: &Value) -> &[Value] {
    value.as_array().map_or_else(|| std::slice::from_ref(value), Vec::as_slice)
}

impl Watch {
    /// Every key that does not describe the handler is a flag of `watch`.
    fn read(watch: &Map<String, Value>) -> Result<Self, DefinitionError> {
        let mut flags = Vec::new();
        let mut program = None;
        let mut http = None;
        let mut kind = "script".to_owned();
        for (key, value) in watch {
            match key.to_lowercase().as_str() {
                "args" => {
                    program =
                        Some(Program { words: listed(value).iter().map(plain).collect(), shell: false, in_agent: true })
                }
                "handler" => program = Some(Program { words: vec![plain(value)], shell: true, in_agent: true }),
                "handler_type" => kind = plain(value),
                "http_handler_config" => http = Some(value),
                flag => flags.extend(listed(value).iter().map(|value| format!("--{flag}={}", plain(value)))),
            }
        }

        let command = watch::arguments(Command::new("watch")).no_binary_name(true);
        let matches =
            command.try_get_matches_from(flags).map_err(|error| match error.get(ContextKind::InvalidArg) {
                Some(key) if error.kind() == ErrorKind::UnknownArgument => {
                    DefinitionError::UnknownKey(key.to_string().trim_start_matches('-').to_owned())
                }
                _ => DefinitionError::Flag(error),
            })?;
        let watched = WatchQuery::read(&matches)?;
        let client = Options::read(&matches, &|_| None).and_then(Client::new)?;

        let handler = match (kind.as_str(), program, http) {
            ("script", Some(program), _) => Handler::Program(program),
            ("script", None, _) => return Err(DefinitionError::NoProgram),
            ("http", _, Some(config)) => Handler::http(config)?,
            ("http", _, None) => return Err(DefinitionError::NoHttpConfig),
            (kind, ..) => return Err(DefinitionError::HandlerType(kind.to_owned())),
        };
        Ok(Self { client, watched, handler })
    }

    /// Runs the watch on a thread until the returned sender is dropped. A running handler program may finish first.
    fn start(mut self, api: LocalApi) -> oneshot::Sender<()> {
        self.client.connect_locally(api);
        let (running, dropped) = oneshot::channel();
        if let Err(error) = std::thread::Builder::new().name("watch".to_owned()).spawn(|| self.run(dropped)) {
            tracing::error!("a watch does not run: {}", cause(&error));
        }
        running
    }

    fn run(self, mut dropped: oneshot::Receiver<()>) {
        let Self { client, watched, handler } = self;
        let ended = client.block_on(async {
            let mut watcher = Watcher::new(&client, watched);
            loop {
                let change = tokio::select! {
                    change = watcher.next(|text| tracing::warn!("{text}")) => change,
                    _ = &mut dropped => break None,
                };
                let payload = match change {
                    Ok(payload) => watch::compact(&payload) + "\n",
                    Err(failure) => break Some(failure),
                };
                if let Err(problem) = handler.invoke(&watcher.index().to_string(), payload).await {
                    tracing::error!("Failed to run watch handler: {problem}");
                }
            }
        });
        if let Some(failure) = ended {
            tracing::error!("a watch ends: {failure}");
        }
    }
}

impl Handler {
    fn http(config: &Value) -> Result<Self, HttpConfigError> {
        let [Value::Object(config)] = listed(config) else { return Err(HttpConfigError::NoBlock) };
        let mut url = None;
        let mut method = Method::POST;
        let mut timeout = REQUEST_TIMEOUT;
        let mut skip_verify = false;
        let mut headers = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static("application/json"))]);

        for (key, value) in config {
            let wrong = |source| HttpConfigError::Value { key: key.clone(), source };
            match (key.to_lowercase().as_str(), value) {
                ("path", Value::String(text)) => {
                    url = Some(with_host(text).parse::<Url>().map_err(|error| wrong(Box::new(error)))?)
                }
                ("method", Value::String(text)) => method = text.parse().map_err(|error| wrong(Box::new(error)))?,
                ("timeout", Value::String(text)) => {
                    timeout = parse_duration(text).map_err(|error| wrong(Box::new(error)))?
                }
                ("tls_skip_verify", Value::Bool(on)) => skip_verify = *on,
                ("header", Value::Object(all)) => {
                    for (name, value) in
                        all.iter().flat_map(|(name, values)| listed(values).iter().map(move |value| (name, value)))
                    {
                        let name: HeaderName = name.parse().map_err(|error| wrong(Box::new(error)))?;
                        let value = plain(value).as_bytes().try_into().map_err(|error| wrong(Box::new(error)))?;
                        headers.append(name, value);
                    }
                }
                ("path" | "method" | "timeout" | "tls_skip_verify" | "header", _) => {
                    return Err(wrong("wrong type".into()));
                }
                _ => return Err(HttpConfigError::UnknownKey(key.clone())),
            }
        }

        let url = url.ok_or(HttpConfigError::NoPath)?;
        let tls = lictor_pki::client::config(
            if skip_verify { ServerTrust::Anyone } else { ServerTrust::System },
            None,
            lictor_pki::client::HTTP,
        );
        let client = reqwest::Client::builder().timeout(timeout).default_headers(headers);
        let client = client.tls_backend_preconfigured(tls).build()?;
        Ok(Self::Http { client, method, url })
    }

    async fn invoke(&self, index: &str, payload: String) -> Result<(), HandlerError> {
        match self {
            Self::Program(program) => {
                // New for each run, so that signals received between two runs do not affect the next one.
                let mut signals = child::signals()?;
                let status = program.run(("CONSUL_INDEX", index), payload.as_bytes(), &mut signals).await?.status;
                if status.success() { Ok(()) } else { Err(HandlerError::Exit(status)) }
            }
            Self::Http { client, method, url } => {
                let request = client.request(method.clone(), url.clone()).header("X-Consul-Index", index).body(payload);
                let status =
                    request.send().await.map_err(|source| HandlerError::Request { url: url.clone(), source })?.status();
                if status.is_success() { Ok(()) } else { Err(HandlerError::Status { url: url.clone(), status }) }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn what_is_wrong_with_a_watch_is_told() {
        let check = |watch: Value, expected: &str| {
            let read = Watch::read(watch.as_object().expect("an object"));
            assert_eq!(read.err().map(|error| error.to_string()).unwrap_or_default(), expected, "{watch}");
        };
        check(json!({"type": "key", "key": "a", "args": ["true"]}), "");
        check(
            json!({"type": "service", "service": "a", "tag": ["b", "c"], "passingonly": true, "handler": "true"}),
            "",
        );
        check(json!({"type": "key", "args": ["true"]}), "Must specify a single key to watch");
        check(json!({"type": "nodes", "args": ["true"], "kye": "a"}), "invalid key \"kye\"");
        check(json!({"type": "nodes"}), "args are missing: what is to run?");
        let http = |config: Value| json!({"type": "nodes", "handler_type": "http", "http_handler_config": config});
        check(http(json!({"path": "http://127.0.0.1:1/", "header": {"x": ["a", "b"]}, "timeout": "1s"})), "");
        check(http(json!([{"path": "http://127.0.0.1:1/"}])), "");
        check(http(json!({"pth": "x"})), "http_handler_config: invalid key \"pth\"");
        check(http(json!({})), "http_handler_config: path is missing: where is it to go?");
    }
}
