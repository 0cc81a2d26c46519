//! Serves the web UI: the files of `ui/`, which are embedded in the binary, or those of a configured directory.
//! The UI is a single-page application: every path that names no file gets `index.html`, whose script does the routing.
//! URLs of Consul's UI are redirected to their equivalents.

use lictor_api::call::{Method, Reply};
use lictor_config::{Resolved, UiConfig};
use std::borrow::Cow;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::Path;

const DOCUMENT: &str = "index.html";

/// Pairs each name with the content of that file. The crate links to `ui/`, so that its package includes the files.
macro_rules! embed {
    ($($name:literal),* $(,)?) => {
        &[$(($name, include_bytes!(concat!(env!("CARGO_MANIFEST_DIR"), "/ui/", $name)))),*]
    };
}

/// Every file of `ui/`. The document comes first, because it is the fallback for unknown paths.
const FILES: &[(&str, &[u8])] = embed![
    "index.html",
    "align.js",
    "api/acl.js",
    "api/callers.js",
    "api/client.js",
    "api/datacenters.js",
    "api/fleet.js",
    "api/kv.js",
    "api/maintenance.js",
    "api/mesh.js",
    "api/permissions.js",
    "api/queries.js",
    "api/sso.js",
    "api/token.js",
    "api/types.js",
    "api/watch.js",
    "components/acl-editor.js",
    "components/change-list.js",
    "components/checks.js",
    "components/conditions.js",
    "components/controls.js",
    "components/datacenters.js",
    "components/editor.js",
    "components/elements.js",
    "components/fleet-map.js",
    "components/frame.js",
    "components/grants.js",
    "components/health.js",
    "components/instance-table.js",
    "components/intention-editor.js",
    "components/intention-table.js",
    "components/key-editor.js",
    "components/key-list.js",
    "components/latency-map.js",
    "components/maintenance.js",
    "components/publications.js",
    "components/routes.js",
    "components/sessions.js",
    "components/sign-in.js",
    "components/status.js",
    "components/table.js",
    "components/traffic.js",
    "components/trouble.js",
    "components/upkeep.js",
    "components/votes.js",
    "diff.js",
    "dom.js",
    "drafts.js",
    "format.js",
    "merge.js",
    "names.js",
    "page.css",
    "page.js",
    "parse.js",
    "router.js",
    "search.js",
    "store.js",
    "views/access.js",
    "views/acl-object.js",
    "views/changes.js",
    "views/cluster.js",
    "views/find.js",
    "views/instance.js",
    "views/intentions.js",
    "views/keys.js",
    "views/node.js",
    "views/nodes.js",
    "views/overview.js",
    "views/service.js",
    "views/services.js",
    "views/sessions.js",
];

/// The UI may load nothing but its own files and this agent's API.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self' data:; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// The first path segment of each of the UI's views.
const VIEWS: [&str; 8] = ["services", "intentions", "nodes", "keys", "sessions", "changes", "cluster", "access"];

/// Maximum size of a file in the directory, in bytes.
const SIZE_MAX: u64 = 16 << 20;

/// HTML attributes with what the UI must know before it has a token. Only the node's name needs escaping.
pub(crate) fn about(config: &Resolved) -> String {
    let datacenter = &config.datacenter;
    let domain = config.dns_config.domain.trim_end_matches('.');
    let acl = if config.acl.enabled { "on" } else { "" };
    let node = config.node_name.replace('&', "&amp;").replace('"', "&quot;");
    format!(r#"data-dc="{datacenter}" data-domain="{domain}" data-acl="{acl}" data-node="{node}""#)
}

/// Responds to a request for the web UI; `None` if it is for something else. `attributes` is the result of [`about`].
pub(crate) async fn answer(
    config: &UiConfig,
    attributes: &str,
    method: Method,
    path: &str,
    if_none_match: &str,
) -> Option<Reply> {
    let is_read = matches!(method, Method::Get | Method::Head);
    if !config.enabled || !is_read {
        return None;
    }
    let Some(rest) = path.strip_prefix(&config.path) else {
        let is_ui_root = path == "/" || path == config.path.trim_end_matches('/');
        return is_ui_root.then(|| Reply::empty(307).with("location", config.path.clone()));
    };

    let (name, content) = match &config.dir {
        Some(dir) => from_dir(dir, rest).await?,
        None => match translate_consul_path(rest) {
            Some(own) => {
                let location = format!("{}{own}{}", config.path, datacenter_query(rest, attributes));
                return Some(Reply::empty(307).with("location", location));
            }
            None => built_in(rest),
        },
    };
    let content = if name == DOCUMENT { fill_in_document(&content, &config.path, attributes) } else { content };
    Some(file_response(&name, &content, if_none_match))
}

/// The query string that selects the datacenter in a path of Consul's UI. Empty for the agent's own datacenter.
fn datacenter_query(path: &str, attributes: &str) -> String {
    let name = path.split('/').next().unwrap_or_default();
    let is_name = !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_'));
    if is_name && !attributes.starts_with(&format!("data-dc=\"{name}\"")) {
        format!("?dc={name}")
    } else {
        String::new()
    }
}

/// The equivalent of a path of Consul's UI, which begins with a datacenter. `None` for any other path.
fn translate_consul_path(path: &str) -> Option<String> {
    let (datacenter, path) = path.split_once('/')?;
    let (view, rest) = path.split_once('/').unwrap_or((path, ""));
    if VIEWS.contains(&datacenter) {
        return None;
    }

    let segments: Vec<&str> = rest.split('/').filter(|segment| !segment.is_empty()).collect();
    Some(match (view, segments.as_slice()) {
        // What follows the id is a tab of Consul's UI.
        ("services", [name, "instances", node, id, ..]) => format!("services/{name}/instances/{node}/{id}"),
        ("routing-config", [name]) => format!("services/{name}"),
        ("services" | "nodes", [name, ..]) => format!("{view}/{name}"),
        ("services" | "nodes", []) => view.to_owned(),
        ("kv", _) => format!("keys/{}", rest.strip_suffix("/edit").unwrap_or(rest)),
        ("acls", ["tokens", id]) => format!("access/token/{id}"),
        ("acls", ["policies", id]) => format!("access/policy/{id}"),
        ("acls", ["roles", id]) => format!("access/role/{id}"),
        ("acls", [list @ ("tokens" | "policies" | "roles")]) => format!("access/{list}"),
        ("acls" | "auth-methods", _) => "access".to_owned(),
        ("overview", _) => "cluster".to_owned(),
        ("intentions", _) => view.to_owned(),
        ("peers" | "routing-config", _) => String::new(),
        _ => return None,
    })
}

fn built_in(path: &str) -> (String, Cow<'static, [u8]>) {
    let (name, content) = *FILES.iter().find(|(name, _)| *name == path).unwrap_or(&FILES[0]);
    (name.to_owned(), Cow::Borrowed(content))
}

/// The name and content of a file in the directory, or else of its `index.html`.
async fn from_dir(dir: &Path, path: &str) -> Option<(String, Cow<'static, [u8]>)> {
    // Only plain names, to prevent path traversal.
    let is_plain = |name: &str| !name.is_empty() && !name.starts_with('.') && !name.contains(['%', '\\', ':', '\0']);
    if path.split('/').all(is_plain)
        && let Some(content) = read(&dir.join(path)).await
    {
        return Some((path.to_owned(), Cow::Owned(content)));
    }
    read(&dir.join(DOCUMENT)).await.map(|content| (DOCUMENT.to_owned(), Cow::Owned(content)))
}

async fn read(path: &Path) -> Option<Vec<u8>> {
    let metadata = tokio::fs::metadata(path).await.ok()?;
    if !metadata.is_file() || metadata.len() > SIZE_MAX {
        return None;
    }
    tokio::fs::read(path).await.ok()
}

/// Inserts the agent's attributes, and replaces `/ui/` in links by the configured path.
fn fill_in_document(document: &[u8], path: &str, attributes: &str) -> Cow<'static, [u8]> {
    let text = String::from_utf8_lossy(document).replace("data-agent", attributes);
    Cow::Owned(text.replace("\"/ui/", &format!("\"{path}")).into_bytes())
}

fn file_response(name: &str, content: &[u8], if_none_match: &str) -> Reply {
    let content_type = match name.rsplit_once('.').map_or("", |(_, extension)| extension) {
        "html" => "text/html; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        "js" => "text/javascript; charset=utf-8",
        "json" => "application/json",
        "svg" => "image/svg+xml",
        "png" => "image/png",
        "ico" => "image/x-icon",
        "woff2" => "font/woff2",
        _ => "application/octet-stream",
    };

    let mut hasher = DefaultHasher::new();
    content.hash(&mut hasher);
    let etag = format!("\"{:016x}\"", hasher.finish());

    let reply = if if_none_match == etag { Reply::empty(304) } else { Reply::empty(200).body(content.to_vec()) };
    reply
        .with("content-type", content_type)
        .with("etag", etag)
        .with("cache-control", "no-cache")
        .with("content-security-policy", CONTENT_SECURITY_POLICY)
        .with("x-content-type-options", "nosniff")
        .with("referrer-policy", "no-referrer")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config() -> UiConfig {
        UiConfig { enabled: true, path: "/ui/".to_owned(), dir: None, dependencies: true }
    }

    async fn get(config: &UiConfig, path: &str) -> Option<(u16, String, String)> {
        let reply = answer(config, "", Method::Get, path, "").await?;
        let of = |name| reply.header(name).unwrap_or_default().to_owned();
        let body = String::from_utf8(reply.body.to_vec()).expect("text");
        Some((reply.status, of("content-type") + &of("location"), body))
    }

    #[tokio::test]
    async fn every_address_below_the_page_leads_to_it() {
        let document = get(&config(), "/ui/").await.expect("the page");
        assert_eq!((document.0, document.1.as_str()), (200, "text/html; charset=utf-8"));
        for path in ["/ui/services/web", "/ui/keys/a%2Fb", "/ui/../../etc/passwd", "/ui/keys/kv/a", "/ui/a/b"] {
            assert_eq!(get(&config(), path).await, Some(document.clone()), "{path}");
        }
        assert_eq!(get(&config(), "/").await.map(|(status, to, _)| (status, to)), Some((307, "/ui/".to_owned())));
        assert_eq!(get(&config(), "/ui").await.map(|(status, to, _)| (status, to)), Some((307, "/ui/".to_owned())));
        assert_eq!(get(&config(), "/v1/kv/a").await, None);
        assert_eq!(get(&UiConfig { enabled: false, ..config() }, "/ui/").await, None);
        let script = get(&config(), "/ui/page.js").await.expect("a file");
        assert!(script.1.starts_with("text/javascript"));
    }

    #[tokio::test]
    async fn addresses_of_consuls_page_lead_to_the_same_things() {
        for (theirs, ours) in [
            ("dc1/services", "services"),
            ("dc1/services/web/instances", "services/web"),
            ("dc1/nodes/n1/health-checks", "nodes/n1"),
            ("dc1/kv", "keys/"),
            ("dc1/kv/config/web/workers/edit", "keys/config/web/workers"),
            ("dc1/kv/config/web/", "keys/config/web/"),
            ("dc1/services/web/instances/n1/web%2F1/health-checks", "services/web/instances/n1/web%2F1"),
            ("dc1/acls", "access"),
            ("dc1/acls/roles", "access/roles"),
            ("dc1/acls/tokens/1", "access/token/1"),
            ("dc1/acls/policies/create", "access/policy/create"),
            ("dc1/intentions", "intentions"),
            ("dc1/routing-config/web", "services/web"),
            ("dc1/peers", ""),
            ("dc2/services/web/instances", "services/web?dc=dc2"),
        ] {
            let reply = answer(&config(), r#"data-dc="dc1""#, Method::Get, &format!("/ui/{theirs}"), "")
                .await
                .expect("an answer");
            let to = reply.header("location").map(str::to_owned);
            assert_eq!((reply.status, to), (307, Some(format!("/ui/{ours}"))), "{theirs}");
        }
    }

    #[tokio::test]
    async fn every_embedded_file_is_served_under_its_name() {
        for (name, content) in &FILES[1..] {
            let (status, _, body) = get(&config(), &format!("/ui/{name}")).await.expect("a file");
            assert_eq!((status, body.as_bytes()), (200, *content), "{name}");
        }
    }

    #[tokio::test]
    async fn a_browser_keeps_what_has_not_changed() {
        let first = answer(&config(), "", Method::Get, "/ui/page.css", "").await.expect("a file");
        let version = first.header("etag").expect("a version");
        let again = answer(&config(), "", Method::Get, "/ui/page.css", version).await.expect("a file");
        assert_eq!((again.status, again.body.len()), (304, 0));
        assert_eq!(first.header("content-security-policy"), Some(CONTENT_SECURITY_POLICY));
    }

    #[tokio::test]
    async fn a_moved_page_names_its_files_where_they_are() {
        let moved = UiConfig { path: "/tools/lictor/".to_owned(), ..config() };
        let (_, _, document) = get(&moved, "/tools/lictor/").await.expect("the page");
        assert!(document.contains("\"/tools/lictor/page.js\"") && !document.contains("\"/ui/"), "{document}");
    }

    #[tokio::test]
    async fn a_directory_shows_only_what_is_in_it() {
        let scratch = tempfile::tempdir().unwrap();
        let dir = scratch.path();
        std::fs::create_dir_all(dir.join("ui")).expect("a directory");
        for (name, text) in
            [("secret", "secret"), ("ui/index.html", "mine"), ("ui/.hidden", "hidden"), ("ui/a.js", "a")]
        {
            std::fs::write(dir.join(name), text).expect("written");
        }
        let own = UiConfig { dir: Some(dir.join("ui")), ..config() };
        for (path, text) in [
            ("/ui/", "mine"),
            ("/ui/a.js", "a"),
            ("/ui/../secret", "mine"),
            ("/ui/%2e%2e/secret", "mine"),
            ("/ui/.hidden", "mine"),
        ] {
            assert_eq!(get(&own, path).await.map(|(.., body)| body).as_deref(), Some(text), "{path}");
        }
    }
}
