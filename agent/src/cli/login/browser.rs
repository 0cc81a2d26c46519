//! A sign-in at the terminal. The provider's redirect arrives at a listener on this machine, or the person pastes it.

use crate::cli::acl::{self, Token};
use crate::cli::client::Client;
use crate::cli::table::{clip, printable};
use crate::cli::terminal;
use crate::cli::verb::CommandError;
use futures_util::future::select_all;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use lictor_api::http::acl::oidc::{AUTH_URL, AuthUrl, CALLBACK};
use lictor_base::cause::cause;
use lictor_client::bodies::acl::{AuthUrlRequest, CallbackRequest};
use lictor_runtime::storage::datadir;
use reqwest::{Method, Url};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io::{self, BufRead as _, Read as _, Write as _};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream, lookup_host};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::timeout;

/// The time that the servers give a person to sign in.
const SIGN_IN_TIMEOUT: Duration = Duration::from_mins(10);
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);
const CONNECTIONS_MAX: usize = 32;
/// Maximum number of bytes that are read from standard input.
const INPUT_MAX: u64 = 1 << 20;
/// Maximum number of characters that are quoted from the provider's reason for a refusal.
const REASON_MAX: usize = 300;

/// The parameters of the provider's redirect.
type Redirect = BTreeMap<String, String>;

pub(super) fn redirect_uri(address: &str) -> String {
    format!("http://{address}/oidc/callback")
}

/// Signs a person in by an auth method, and awaits the browser at `address`.
pub(super) fn sign_in(
    client: &Client,
    method: &str,
    meta: BTreeMap<String, String>,
    address: &str,
) -> Result<Token, CommandError> {
    let client_nonce = datadir::random_uuid().map_err(CommandError::refused)?.to_string();
    let auth_method = method.to_owned();
    let start = AuthUrlRequest {
        auth_method: auth_method.clone(),
        redirect_uri: redirect_uri(address),
        client_nonce: client_nonce.clone(),
        meta,
    };
    let AuthUrl { url } =
        acl::send(client, Method::POST, AUTH_URL, &start).map_err(CommandError::context("Error logging in"))?;

    let redirect = client.block_on(await_redirect(url, address))?;
    let parameter = |name: &str| redirect.get(name).cloned().unwrap_or_default();
    if redirect.contains_key("error") {
        let reason = printable(&format!("{} {}", parameter("error"), parameter("error_description")));
        return Err(CommandError::Refused(format!(
            "Error logging in: the provider refuses: {}",
            clip(reason.trim(), REASON_MAX)
        )));
    }

    let [state, code, iss] = ["state", "code", "iss"].map(parameter);
    let callback = CallbackRequest { auth_method, state, code, client_nonce, iss: Some(iss) };
    acl::send(client, Method::POST, CALLBACK, &callback).map_err(CommandError::context("Error logging in"))
}

/// Opens `url` in a browser, and waits for the redirect that has its state.
async fn await_redirect(url: String, address: &str) -> Result<Redirect, CommandError> {
    let state = Url::parse(&url).ok().and_then(|url| parameters(url.query()?).remove("state"));
    let state: Arc<str> = state.ok_or_else(|| CommandError::refused("the agent has sent no valid address"))?.into();
    let (sender, mut redirects) = mpsc::channel(1);
    match listen(address).await {
        Ok(listeners) => drop(tokio::spawn(serve(listeners, Arc::clone(&state), sender.clone()))),
        Err(error) => say(&format!("Warning: cannot listen at {address}: {}.", cause(&error))),
    }

    say(&format!("Sign in with a browser, at:\n\n    {url}\n"));
    say("If the browser is on another machine, its last page fails to load. Paste that page's address here.");
    // Both calls block, and the process does not wait for their threads. The printed address replaces a missing browser.
    std::thread::spawn(move || read_pasted(&state, &sender));
    std::thread::spawn(move || webbrowser::open(&url));

    match timeout(SIGN_IN_TIMEOUT, redirects.recv()).await {
        Ok(Some(redirect)) => Ok(redirect),
        Ok(None) => Err(CommandError::refused("Error logging in: no address was pasted")),
        Err(_) => Err(CommandError::refused("Error logging in: the sign-in was not completed within ten minutes")),
    }
}

/// Listens at each address of the host, since the browser may choose either of `localhost`.
async fn listen(address: &str) -> io::Result<Vec<TcpListener>> {
    let mut listeners = Vec::new();
    let mut failure = io::ErrorKind::AddrNotAvailable.into();
    for address in lookup_host(address).await? {
        match TcpListener::bind(address).await {
            Ok(listener) => listeners.push(listener),
            Err(error) => failure = error,
        }
    }
    if listeners.is_empty() { Err(failure) } else { Ok(listeners) }
}

async fn serve(listeners: Vec<TcpListener>, state: Arc<str>, redirects: mpsc::Sender<Redirect>) {
    let connections = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    while let Ok(permit) = Arc::clone(&connections).acquire_owned().await {
        let (accepted, ..) = select_all(listeners.iter().map(|listener| Box::pin(listener.accept()))).await;
        let Ok((stream, _)) = accepted else { return };
        let state = Arc::clone(&state);
        let redirects = redirects.clone();
        tokio::spawn(async move {
            if let Some(redirect) = respond(stream, &state).await {
                let _ = redirects.try_send(redirect);
            }
            drop(permit);
        });
    }
}

/// Responds to one request, and returns its parameters if it is the redirect of this sign-in.
async fn respond(stream: TcpStream, state: &str) -> Option<Redirect> {
    let found = OnceLock::new();
    let service = service_fn(|request: http::Request<_>| {
        let redirect = with_state(request.uri().query().unwrap_or_default(), state);
        let (status, text) = match redirect.map(|redirect| found.set(redirect)) {
            Some(_) => (200, "The sign-in continues in the terminal. You can close this window.\n"),
            None => (400, "This is not the sign-in that `lictor login` has begun.\n"),
        };
        let response = http::Response::builder().status(status).header("content-type", "text/plain");
        std::future::ready(Ok::<_, Infallible>(response.body(text.to_owned()).unwrap_or_default()))
    });
    let connection = http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(stream), service);
    // The redirect counts also if the browser does not read the response.
    let _ = timeout(CONNECTION_TIMEOUT, connection).await;
    found.into_inner()
}

fn read_pasted(state: &str, redirects: &mpsc::Sender<Redirect>) {
    let lines = io::stdin().lock().take(INPUT_MAX).lines().map_while(Result::ok);
    for line in lines.filter(|line| !line.trim().is_empty()) {
        let query = line.trim().split(['?', '#']).nth(1).unwrap_or_default();
        match with_state(query, state) {
            Some(redirect) => return drop(redirects.try_send(redirect)),
            None => say("That is not the last address of this sign-in. Paste all of it, from http:// on."),
        }
    }
}

fn parameters(query: &str) -> Redirect {
    form_urlencoded::parse(query.as_bytes()).into_owned().collect()
}

/// The parameters of a query, if they are the provider's response to the sign-in with this state.
fn with_state(query: &str, state: &str) -> Option<Redirect> {
    let redirect = parameters(query);
    let is_response = redirect.contains_key("code") || redirect.contains_key("error");
    (is_response && redirect.get("state")? == state).then_some(redirect)
}

fn say(text: &str) {
    let _ = writeln!(terminal::stderr(), "{text}");
}
