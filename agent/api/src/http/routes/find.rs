//! Finds the route of a request, or the response that Consul gives instead.

use super::{ROUTES, SHARED_ROUTES};
use crate::call::{Call, Method, Params, Plan, Reply};
use crate::http::pattern::Pattern;
use crate::http::properties::Property;
use crate::http::route::{Body, Route};
use crate::http::{Context, answer};
use lictor_config::facts::Facts;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::LazyLock;
use unicode_properties::{GeneralCategoryGroup, UnicodeGeneralCategory as _};

/// Consul Enterprise's parameters and headers, which may only be `default`: (name, text in errors, feature).
const ENTERPRISE_SCOPES: [(&str, &str, &str); 4] = [
    ("ns", "query parameter: \"ns\"", "Namespaces"),
    ("partition", "query parameter: \"partition\"", "Partitions"),
    ("x-consul-namespace", "header: \"X-Consul-Namespace\"", "Namespaces"),
    ("x-consul-partition", "header: \"X-Consul-Partition\"", "Partitions"),
];

/// The result of looking up a request.
#[derive(Debug)]
pub enum Found<'c> {
    /// The matching route, with the decoded id from the path.
    Route(&'static Route, Cow<'c, str>),
    /// A response that needs no handler.
    Answer(Reply),
}

/// Finds the most specific route for a request, or the response that Consul gives instead.
pub fn find<'c>(facts: &Facts, call: &'c Call) -> Found<'c> {
    let path = call.path.as_str();
    let Some(decoded) = decode(path) else {
        return Found::Answer(Reply::text(400, format!("invalid URL escape or encoding in {path:?}")));
    };
    if !facts.config.http_config.unprintable_paths && !printable(&decoded) && !has_property(path, Property::AnyId) {
        return Found::Answer(Reply::empty(400));
    }
    if let Cow::Owned(clean) = clean(path) {
        let params = call.params.without_headers();
        let query = if params == Params::default() { String::new() } else { format!("?{}", params.encode()) };
        // A write gets 307, since Go's client follows a 301 with a GET, and would take its success for the write's. A
        // recursive deletion gets 301, so that one of `apps//` (from an empty name) never deletes `apps/`.
        let is_write = matches!(call.method, Method::Put | Method::Post | Method::Delete);
        let status = if is_write && !params.has("recurse") { 307 } else { 301 };
        return Found::Answer(Reply::empty(status).with("location", clean + &query));
    }

    if is_blocked(&facts.config.http_config.block_endpoints, path) {
        return Found::Answer(Reply::text(403, "Endpoint is blocked by agent configuration"));
    }
    if !may_write(facts, call) {
        return Found::Answer(Reply::text(403, "Access is restricted"));
    }
    for (name, shown, what) in ENTERPRISE_SCOPES {
        if call.params.get(name).is_some_and(|value| !value.is_empty() && !value.eq_ignore_ascii_case("default")) {
            return Found::Answer(Reply::text(
                400,
                format!("Invalid {shown} - {what} are a Consul Enterprise feature"),
            ));
        }
    }

    let routes = candidates(path);
    let Some((pattern, id)) = best_match(routes, path) else { return Found::Answer(no_route(path)) };
    let mut methods = routes.iter().filter(|route| route.pattern == pattern);
    match methods.clone().find(|route| route.method == call.method) {
        Some(route) => Found::Route(route, decode(id).unwrap_or_default()),
        None => {
            let allow = methods.by_ref().fold(String::from("OPTIONS"), |all, route| all + "," + route.method.as_str());
            let reply = match call.method {
                Method::Options => Reply::empty(200),
                other => Reply::text(405, format!("method {} not allowed", other.as_str())),
            };
            Found::Answer(reply.with("allow", allow))
        }
    }
}

/// Finds the route of a request, and runs its handler.
pub fn plan(context: &Context<'_>, call: &Call) -> Plan {
    match find(context.facts, call) {
        Found::Answer(reply) => Plan::Answer(reply),
        Found::Route(route, rest) => {
            if call.body.len() > route.body.max(context.facts) {
                return Plan::Answer(answer::too_large(call.body.len(), route.body, context.facts));
            }
            (route.handler)(&Context { properties: route.properties, ..*context }, call, &rest)
                .unwrap_or_else(Plan::Answer)
        }
    }
}

/// Whether a path begins with one of these prefixes, with or without percent-encoding in either.
fn is_blocked(prefixes: &[String], path: &str) -> bool {
    if prefixes.is_empty() {
        return false;
    }
    // `/v1/kv` is served as `/v1/kv/`.
    let path = best_match(candidates(path), path).map_or_else(|| path.to_owned(), |(pattern, id)| pattern.path(id));
    let decoded = decode(&path).unwrap_or_default();
    prefixes.iter().any(|prefix| {
        path.starts_with(prefix)
            || decoded.starts_with(prefix)
            || decode(prefix).is_some_and(|prefix| decoded.starts_with(&*prefix))
    })
}

/// Whether `allow_write_http_from` permits the request. Forwarded requests were checked by the first agent, and a unix
/// socket is protected by its file permissions.
fn may_write(facts: &Facts, call: &Call) -> bool {
    let allowed = &facts.config.http_config.write_from;
    let is_read = matches!(call.method, Method::Get | Method::Head | Method::Options);
    if is_read || call.agent.is_some() || allowed.is_empty() {
        return true;
    }
    call.source.is_none_or(|source| allowed.iter().any(|network| network.contains(&source.to_canonical())))
}

/// The kind of body that a request may have, known before the body is read.
pub fn body(method: Method, path: &str) -> Body {
    let routes = candidates(path);
    best_match(routes, path)
        .and_then(|(pattern, _)| routes.iter().find(|route| route.pattern == pattern && route.method == method))
        .map_or(Body::None, |route| route.body)
}

/// The route that a method and a path name, with the decoded id, whether or not the agent would serve it.
pub fn lookup(method: Method, path: &str) -> Option<(&'static Route, Cow<'_, str>)> {
    let routes = candidates(path);
    let (pattern, id) = best_match(routes, path)?;
    let route = routes.iter().find(|route| route.pattern == pattern && route.method == method)?;
    Some((route, decode(id)?))
}

/// Whether any route that matches this path has the property.
pub fn has_property(path: &str, property: Property) -> bool {
    candidates(path).iter().any(|route| route.has(property) && route.pattern.id_in(path).is_some())
}

/// The routes that share this path's second segment, such as `kv`. That segment is a literal in every pattern.
fn candidates(path: &str) -> &'static [&'static Route] {
    static BY_SEGMENT: LazyLock<BTreeMap<&str, Vec<&Route>>> = LazyLock::new(|| {
        let mut routes = BTreeMap::<_, Vec<_>>::new();
        for route in ROUTES.iter().chain(SHARED_ROUTES) {
            routes.entry(segment(route.pattern.template())).or_default().push(route);
        }
        routes
    });
    fn segment(path: &str) -> &str {
        path.split('/').nth(2).unwrap_or_default()
    }
    BY_SEGMENT.get(segment(path)).map_or(&[], Vec::as_slice)
}

/// The most specific pattern for a path, and the id in it.
fn best_match<'p>(routes: &[&Route], path: &'p str) -> Option<(Pattern, &'p str)> {
    let matching = routes.iter().filter_map(|route| Some((route.pattern, route.pattern.id_in(path)?)));
    matching.max_by_key(|(pattern, _)| pattern.weight())
}

fn no_route(path: &str) -> Reply {
    if path == "/" {
        return Reply::text(
            200,
            "Consul Agent: UI disabled. To enable, set ui_config.enabled=true in the agent configuration and restart.",
        );
    }
    answer::not_found(path)
}

/// Removes repeated slashes from a path and resolves `.` and `..`, as Go's servers do for their redirects. A key that
/// contains such parts must percent-encode them: `/v1/kv/a%2F%2Fb`, `/v1/kv/%2E`.
fn clean(path: &str) -> Cow<'_, str> {
    let is_plain = |segment: &str| !matches!(segment, "" | "." | "..");
    let Some((segments, last)) = path.strip_prefix('/').map(|rest| rest.rsplit_once('/').unwrap_or(("", rest))) else {
        return Cow::Borrowed(path);
    };
    let is_clean = (segments.is_empty() || segments.split('/').all(is_plain)) && (last.is_empty() || is_plain(last));
    if is_clean && !path.starts_with("//") {
        return Cow::Borrowed(path);
    }

    let mut remaining: Vec<&str> = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => {
                remaining.pop();
            }
            segment => remaining.push(segment),
        }
    }

    // As in Go, only a slash at the very end stays.
    let end = if path.ends_with('/') && !remaining.is_empty() { "/" } else { "" };
    Cow::Owned(format!("/{}{end}", remaining.join("/")))
}

fn decode(path: &str) -> Option<Cow<'_, str>> {
    if !path.contains('%') {
        return Some(Cow::Borrowed(path));
    }
    let bytes = path.as_bytes();
    let hex = |at: usize| bytes.get(at).is_some_and(u8::is_ascii_hexdigit);
    if bytes.iter().enumerate().any(|(at, byte)| *byte == b'%' && !(hex(at + 1) && hex(at + 2))) {
        return None;
    }
    percent_encoding::percent_decode_str(path).decode_utf8().ok()
}

/// Whether all characters pass Go's `unicode.IsPrint`: letters, marks, numbers, punctuation, symbols and ASCII space.
fn printable(path: &str) -> bool {
    path.chars().all(|c| match c {
        ' '..='~' => true,
        c => !matches!(c.general_category_group(), GeneralCategoryGroup::Separator | GeneralCategoryGroup::Other),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_cleaned_as_go_cleans_them() {
        for (path, expected) in [
            ("//v1/kv/x", "/v1/kv/x"),
            ("/v1//catalog//nodes", "/v1/catalog/nodes"),
            ("/v1/kv/a/../b", "/v1/kv/b"),
            ("/v1/kv/./b/", "/v1/kv/b/"),
            ("/v1/kv//lead2", "/v1/kv/lead2"),
            ("/v1/kv/a//", "/v1/kv/a/"),
            ("/v1/kv/a/..", "/v1/kv"),
            ("/../../etc", "/etc"),
            ("//", "/"),
            ("/..", "/"),
        ] {
            assert_eq!(clean(path), expected, "{path}");
            assert!(matches!(clean(path), Cow::Owned(_)), "{path}");
            assert!(matches!(clean(expected), Cow::Borrowed(_)), "{expected} is clean");
        }
        for path in ["/", "/v1/kv/", "/v1/kv/a%2F%2Fb", "/v1/kv/%2E%2E/b", "/v1/kv/.../..a/b..", "*", ""] {
            assert!(matches!(clean(path), Cow::Borrowed(_)), "{path}");
        }
    }
}
