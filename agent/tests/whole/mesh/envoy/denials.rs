//! Intentions on requests, which both proxies must enforce alike.

use super::*;

/// The request's path, its header, and whether it is allowed.
type Case = (&'static str, &'static str, bool);

/// Lists of permissions, each with its cases.
fn cases() -> Vec<(Value, Vec<Case>)> {
    let deny = |http| json!([{"Action": "deny", "HTTP": http}, {"Action": "allow", "HTTP": {"PathPrefix": "/"}}]);
    let allow = |http| json!([{"Action": "allow", "HTTP": http}]);
    let paths = |denied: &[&'static str], allowed: &[&'static str]| {
        Vec::from_iter(denied.iter().map(|path| (*path, "", false)).chain(allowed.iter().map(|path| (*path, "", true))))
    };
    let admin = [
        "/admin/users",
        "//admin/users",
        "/admin//users",
        "/%2Fadmin/users",
        "/admin%2fusers",
        "/admin%5Cusers",
        "/%61dmin/users",
        "/admin;v=1/users",
        "/;x/admin/users",
        "/admin/users;v=1",
        "/x/../admin/users",
        "/x/..;/admin/users",
        "/x%2F..%2Fadmin/users",
        "/x/%2e%2e%2Fadmin/users",
        "/admin/.;/users",
        "/admin/users/",
        "/admin/users%2f.",
    ];
    let others = ["/files//a", "/files/a%2Fb", "/files/a;v=1", "/files/admin/users", "/caf%C3%A9", "/.well-known/x"];
    let tenant = json!({"Header": [{"Name": "x-tenant", "Exact": "a", "Invert": true}], "PathPrefix": "/t"});
    vec![
        (deny(json!({"PathPrefix": "/admin/"})), paths(&[&admin[..], &["/ADMIN/users"]].concat(), &others)),
        (
            deny(json!({"PathExact": "/admin/users"})),
            paths(&[&admin[..], &["/Admin/users/"]].concat(), &[&others[..], &["/admin/users/7"]].concat()),
        ),
        (deny(json!({"PathRegex": "^/(admin|root)/[a-z]+$"})), paths(&admin, &[&others[..], &["/admin/7"]].concat())),
        (deny(json!({"PathPrefix": "/my files/é"})), paths(&["/my%20files/%C3%A9", "//my%20files/%c3%a9"], &others)),
        (deny(json!({"PathPrefix": "/my%20files"})), paths(&["/my%20files", "//my%20files"], &others)),
        (
            allow(json!({"PathPrefix": "/public/"})),
            paths(&["/public/..%2Fadmin", "/public/..;/admin"], &["/public//a%2Fb;c", "/public/..a"]),
        ),
        (
            allow(json!({"PathRegex": r".*\.css|/users/[^/]+|/api/.*"})),
            paths(&["/admin;.css", "/users/a%2Fkeys"], &["/a/b.css", "/users/a%20b", "/users/a;v=1", "/api/a%2Fb;c/d"]),
        ),
        (deny(json!({"PathRegex": "/a(/|$).*"})), paths(&["/a", "//a/b", "/a;v=1"], &["/about"])),
        (allow(json!({"PathRegex": "/g/[^/]+/x/?"})), paths(&["/g/a%2Fb/x"], &["/g/a;v=1/x", "/g/a%3Bb/x/"])),
        (
            deny(json!({"Header": [{"Name": "x-team", "Prefix": "a", "Invert": true}]})),
            vec![("/", "x-team: a\r\nx-team: b\r\n", false), ("/", "x-team: a (b, c)\r\n", true)],
        ),
        (deny(tenant), vec![("/t", "", false), ("/t", "x-tenant: b\r\n", false), ("/t", "x-tenant: a\r\n", true)]),
        (
            deny(json!({"Header": [{"Name": "x-role", "Exact": "root"}]})),
            vec![("/", "", true), ("/", "x-role: a\r\nx-role: root\r\n", false)],
        ),
    ]
}

async fn denials_hold_in_every_spelling(program: String) {
    let (mesh, client) = Mesh::with_client(program, 1).await;
    let _api = mesh.service(&client, 20, "api", &[]).await;
    let web = mesh.service(&client, 21, "web", &["api"]).await;
    for (number, (mut permissions, cases)) in cases().into_iter().enumerate() {
        // These show when the proxy has the new permissions.
        let marker = format!("/ready/{number}");
        let markers = [
            json!({"Action": "allow", "HTTP": {"PathExact": marker}}),
            json!({"Action": "deny", "HTTP": {"Header": [{"Name": ":path", "Prefix": "/ready/"}]}}),
        ];
        permissions.as_array_mut().unwrap().splice(0..0, markers);
        let sources = json!([{"Name": "web", "Permissions": permissions}]);
        mesh.entry(json!({"Kind": "service-intentions", "Name": "api", "Sources": sources})).await;
        mesh.expect(&web, UPSTREAM, &marker, "api").await;

        for (path, header, is_allowed) in cases {
            let request = format!("GET {path} HTTP/1.1\r\nhost: api\r\n{header}connection: close\r\n\r\n");
            let response = raw(web.ip, UPSTREAM, request.as_bytes()).await;
            let status = if is_allowed { "HTTP/1.1 200" } else { "HTTP/1.1 403" };
            assert!(response.starts_with(status), "{permissions}\n{request}{response}");
        }
    }
}

#[tokio::test]
async fn the_built_in_proxy_denies_every_spelling() {
    denials_hold_in_every_spelling(String::new()).await;
}

#[tokio::test]
#[ignore = "needs Envoy: name it in ENVOY, and pass --ignored"]
async fn envoy_denies_every_spelling() {
    denials_hold_in_every_spelling(program()).await;
}
