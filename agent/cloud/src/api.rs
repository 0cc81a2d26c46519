//! What the providers' APIs have in common: requests, error responses and paging.

use crate::Error;
use crate::client::{Client, ClientError, Limits};
use bytes::Bytes;
use http::{Request, StatusCode, header};
use reqwest::Url;
use serde::Deserialize;
use std::time::Duration;

const LIMITS: Limits = Limits { timeout: Duration::from_secs(15), size: 16 << 20 };
/// The error codes by which AWS and GCE ask for a retry, with a status other than 429.
const THROTTLING: [&str; 5] =
    ["Throttling", "ThrottlingException", "RequestLimitExceeded", "rateLimitExceeded", "userRateLimitExceeded"];
const PAGES_MAX: usize = 100;
/// Maximum number of items in one list.
const ITEMS_MAX: usize = 10_000;

/// A cloud provider's API, with what is needed to describe its errors.
#[derive(Clone, Copy)]
pub(crate) struct Api {
    pub(crate) name: &'static str,
    /// What the credentials must allow.
    pub(crate) permissions: &'static str,
    /// Extracts the code from an error response, but not the message, which may quote the request's credentials.
    pub(crate) error_code: fn(&[u8]) -> Option<String>,
}

impl Api {
    /// Sends a request, retrying while it is throttled, and returns the body of a successful response.
    pub(crate) async fn send(self, client: &Client, request: Request<Bytes>) -> Result<Bytes, Error> {
        let api = self.name;
        let is_throttling =
            |body: &[u8]| (self.error_code)(body).is_some_and(|code| THROTTLING.contains(&code.as_str()));
        let response = client.send_with_backoff(request, LIMITS, is_throttling).await;
        let response = response.map_err(|cause| Error::Request { api, cause })?;
        let http_status = response.status();
        if http_status.is_success() {
            return Ok(response.into_body());
        }
        Err(self.status_error(http_status, response.body()))
    }

    pub(crate) fn status_error(self, http_status: StatusCode, body: &[u8]) -> Error {
        let api = self.name;
        let is_code = |code: &String| code.len() <= 64 && code.chars().all(|c| c.is_ascii_alphabetic() || c == '.');
        let code = (self.error_code)(body).filter(is_code);
        let status = code.map_or_else(|| http_status.to_string(), |code| format!("{http_status} ({code})"));
        match http_status {
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
                let is_forbidden = http_status == StatusCode::FORBIDDEN;
                Error::Denied { api, status, is_forbidden, permissions: self.permissions }
            }
            _ => Error::Status { api, status },
        }
    }

    pub(crate) fn decode<'a, T: Deserialize<'a>>(self, body: &'a [u8]) -> Result<T, Error> {
        serde_json::from_slice(body).or(Err(Error::Response(self.name)))
    }
}

/// A request for JSON.
pub(crate) fn get(url: &Url, token: Option<&str>) -> Result<Request<Bytes>, ClientError> {
    let mut request = Request::get(url.as_str()).header(header::ACCEPT, "application/json");
    if let Some(token) = token {
        request = request.header(header::AUTHORIZATION, format!("Bearer {token}"));
    }
    request.body(Bytes::new()).or(Err(ClientError::Invalid))
}

/// A URL below `base`, which is HTTPS unless it names a scheme. Parameters without a value are left out.
pub(crate) fn url(base: &str, path: &[&str], query: &[(&str, Option<&str>)]) -> Result<Url, Error> {
    let scheme = if base.contains("://") { "" } else { "https://" };
    let mut url = Url::parse(&format!("{scheme}{base}")).or(Err(ClientError::Invalid))?;
    url.path_segments_mut().or(Err(ClientError::Invalid))?.pop_if_empty().extend(path);
    for (name, value) in query.iter().filter_map(|(name, value)| Some((name, (*value)?))) {
        url.query_pairs_mut().append_pair(name, value);
    }
    Ok(url)
}

/// One page of a list.
pub(crate) struct Page<T> {
    pub(crate) items: Vec<T>,
    /// The token of the next page; absent or empty on the last.
    pub(crate) next: Option<String>,
}

/// All items of a list. `fetch` gets the token of the page, `None` for the first.
pub(crate) async fn pages<T, F>(fetch: impl Fn(Option<String>) -> F) -> Result<Vec<T>, Error>
where
    F: Future<Output = Result<Page<T>, Error>>,
{
    let mut items = Vec::new();
    let mut token = None;
    for _ in 0..PAGES_MAX {
        let page = fetch(token).await?;
        extend(&mut items, page.items)?;
        token = page.next.filter(|next| !next.is_empty());
        if token.is_none() {
            return Ok(items);
        }
    }
    Err(Error::TooLong)
}

/// Appends to a list, up to [`ITEMS_MAX`].
pub(crate) fn extend<T>(items: &mut Vec<T>, more: Vec<T>) -> Result<(), Error> {
    items.extend(more);
    if items.len() > ITEMS_MAX { Err(Error::TooLong) } else { Ok(()) }
}
