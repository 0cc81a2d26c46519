//! The redirects of HTTP checks. The rules are those of Go's client, except where a check passes that would fail there, or
//! credentials would lose the protection of TLS.

use super::http::authority;
use hyper::Response;
use hyper::header::{AUTHORIZATION, COOKIE, HOST, HeaderMap, LOCATION, PROXY_AUTHORIZATION};
use reqwest::Url;

pub(super) struct Redirect {
    pub(super) to: Url,
    pub(super) keeps_method: bool,
    is_absolute: bool,
}

impl Redirect {
    /// The redirect in a response, if any. A response with an empty `Location` is final.
    pub(super) fn of<B>(from: &Url, response: &Response<B>) -> Option<Self> {
        let location =
            response.headers().get(LOCATION).filter(|to| !to.is_empty() && response.status().is_redirection())?;
        let location = std::str::from_utf8(location.as_bytes()).ok()?;
        Some(Self {
            to: from.join(location).ok()?,
            keeps_method: matches!(response.status().as_u16(), 307 | 308),
            is_absolute: Url::parse(location).is_ok(),
        })
    }

    /// Removes the headers that are not meant for the next server. `first` is the URL of the check.
    pub(super) fn filter_headers(&self, first: &Url, from: &Url, headers: &mut HeaderMap) {
        let to = &self.to;
        let loses_tls = (from.scheme(), to.scheme()) == ("https", "http");
        let is_subdomain =
            to.domain().zip(first.domain()).is_some_and(|(to, first)| to.ends_with(&format!(".{first}")));
        if loses_tls || !(to.host() == first.host() || is_subdomain) {
            for name in [AUTHORIZATION, PROXY_AUTHORIZATION, COOKIE] {
                headers.remove(name);
            }
        }
        let has_moved = loses_tls || authority(to) != authority(from);
        // Drop a custom `Host` also if the server redirects to the very same URL: it expects the URL's own host name.
        if has_moved || (self.is_absolute && to == from) {
            headers.remove(HOST);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_stay_within_their_host_and_keep_their_tls() {
        for (from, location, kept) in [
            ("http://a.test:8080/", "/", "authorization cookie host"),
            ("http://a.test:8080/", "http://a.test:8080/next", "authorization cookie host"),
            ("http://a.test:8080/", "http://a.test:8080/", "authorization cookie"),
            ("http://a.test:8080/", "https://A.test:8443/", "authorization cookie"),
            ("http://a.test/", "http://www.a.test/", "authorization cookie"),
            ("http://a.test/", "http://beta.test/", ""),
            ("http://www.a.test/", "http://a.test/", ""),
            ("https://a.test/", "http://a.test/", ""),
        ] {
            let names = [AUTHORIZATION, COOKIE, HOST];
            let mut headers = HeaderMap::from_iter(names.clone().map(|name| (name, 1.into())));
            let from = Url::parse(from).unwrap();
            let response = Response::builder().status(302).header(LOCATION, location).body(()).unwrap();
            Redirect::of(&from, &response).unwrap().filter_headers(&from, &from, &mut headers);
            let left = Vec::from_iter(names.into_iter().filter(|name| headers.contains_key(name)));
            assert_eq!(left.join(" "), kept, "{from} to {location}");
        }
    }
}
