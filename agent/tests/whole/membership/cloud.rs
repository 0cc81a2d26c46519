//! Cloud auto-join against stand-ins, and the entry point of the container image.
//!
//! No test may reach a real cloud or a metadata address. Each runs in a network namespace with only loopback, and its
//! agents have an empty environment in which every endpoint is the stand-in.

use crate::support::cluster::{Agent, Cluster, LICTOR, is_in_namespaces, until, write};
use crate::support::stand_in::{Request, StandIn};
use serde_json::json;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::atomic::{AtomicU8, Ordering};
use tokio::process::{Child, Command};

/// Whether this is the run inside the namespace. Outside, it repeats the current test there.
fn is_isolated() -> bool {
    // The entry point would read the configuration of an installed package.
    let script = r#"{ [ ! -d /etc/lictor.d ] || mount -t tmpfs none /etc/lictor.d; } &&
        ip address add 127.9.9.9/8 dev lo && ip link set lo up"#;
    is_in_namespaces(&["--net", "--mount"], script)
}

/// A server, and a cloud that may know its address.
struct Setup {
    cluster: Cluster,
    server: Agent,
    cloud: StandIn,
    next_host: AtomicU8,
}

impl Setup {
    async fn new() -> Self {
        let cluster = Cluster::new();
        let server = cluster.agent(1, "server", &["-server", "-bootstrap"]);
        cluster.up(&server).await;
        let cloud = StandIn::start(cluster.ip(200), None).await;
        Self { cluster, server, cloud, next_host: AtomicU8::new(2) }
    }

    fn file(&self, name: &str, content: &str) -> String {
        let path = self.cluster.dir.join(name);
        write(&path, content);
        path.display().to_string()
    }

    /// Starts an agent with this entry, and waits until its log shows `expected` and no secret.
    async fn logs(&self, entry: &str, variables: &[(&str, &str)], expected: &str) {
        let host = self.next_host.fetch_add(1, Ordering::Relaxed);
        let url = &self.cloud.url;
        let ip = self.cluster.ip(host);
        let directory = self.cluster.dir.join(format!("agent{host}"));
        let mut command = Command::new(LICTOR);
        command.env_clear().env("HOME", &self.cluster.dir).env("GCE_METADATA_HOST", url.trim_start_matches("http://"));
        for name in ["AWS_ENDPOINT_URL", "AWS_EC2_METADATA_SERVICE_ENDPOINT", "CLOUDSDK_API_ENDPOINT_OVERRIDES_COMPUTE"]
        {
            command.env(name, url);
        }
        command.envs(variables.iter().copied()).args(["agent", "-log-level=trace", "-retry-join", entry]);
        command.args([format!("-bind={ip}"), format!("-client={ip}"), format!("-node=agent{host}")]);
        let (_agent, log) = spawn(command.arg("-data-dir").arg(&directory), &directory);
        let read = || fs::read_to_string(&log).unwrap();
        let log =
            until(entry, async || Some(read()).filter(|log| log.contains(expected) || log.contains("join failed")))
                .await;
        assert!(log.contains(expected) && !log.contains("swordfish"), "{log}");
    }

    async fn joins(&self, entry: &str, variables: &[(&str, &str)]) {
        self.logs(entry, variables, "joined the cluster").await;
    }

    fn last_authorization(&self) -> String {
        self.cloud.requests().last().unwrap().header("authorization").to_owned()
    }
}

fn spawn(command: &mut Command, name: &Path) -> (Child, PathBuf) {
    let path = name.with_extension("log");
    let log = File::create(&path).unwrap();
    (
        command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log).kill_on_drop(true).spawn().unwrap(),
        path,
    )
}

/// The metadata service, and an EC2 whose second page has the server.
fn aws(request: &Request, server: &str, token: &str) -> (u16, String) {
    let role = json!({"Code": "Success", "AccessKeyId": "ROLE", "SecretAccessKey": "swordfish", "Token": "swordfish",
        "Expiration": "2200-01-01T00:00:00Z"});
    let next = |token: &str| format!("<R><reservationSet/><nextToken>{token}</nextToken></R>");
    let tag = (request.parameter("Filter.1.Name"), request.parameter("Filter.1.Value.1"));
    let body = match (request.path.as_str(), tag.0.as_str(), tag.1.as_str()) {
        ("/latest/api/token", ..) => token.to_owned(),
        (path, ..) if path != "/" && request.header("x-aws-ec2-metadata-token") != token => {
            return (401, String::new());
        }
        ("/latest/meta-data/placement/region", ..) => "eu-north-1".to_owned(),
        ("/latest/meta-data/iam/security-credentials/", ..) => "role".to_owned(),
        ("/latest/meta-data/iam/security-credentials/role", ..) => role.to_string(),
        (_, "tag:denied", _) => {
            return (403, "<Code>UnauthorizedOperation</Code><Message>swordfish</Message>".to_owned());
        }
        (_, "tag:endless", _) => next("again"),
        (_, "tag:role", "a=b c") if request.parameter("NextToken") != "+2" => next("+2"),
        (_, "tag:role", "a=b c") => format!(
            "<R><reservationSet><item><instancesSet><item><privateIpAddress>{server}</privateIpAddress></item>\
             </instancesSet></item></reservationSet></R>"
        ),
        _ => next(""),
    };
    (200, body)
}

#[tokio::test]
#[ignore = "needs namespaces: install ip, allow `unshare --map-root-user`, and pass --ignored"]
async fn aws_finds_instances_with_each_source_of_credentials() {
    if !is_isolated() {
        return;
    }
    let setup = Setup::new().await;
    let server = setup.server.ip.to_string();
    setup.cloud.serve(move |request| aws(request, &server, "session"));
    let entry = r#"provider=aws tag_key=role tag_value="a=b c""#;
    let profile = setup.file("credentials", "[default]\naws_access_key_id=PROFILE\naws_secret_access_key=swordfish\n");
    let keys = [("AWS_ACCESS_KEY_ID", "ENV"), ("AWS_SECRET_ACCESS_KEY", "swordfish"), ("AWS_REGION", "us-west-2")];
    for (more, variables, key, region) in [
        ("", &[][..], "ROLE", "eu-north-1"),
        ("", &keys, "ENV", "us-west-2"),
        ("", &[("AWS_SHARED_CREDENTIALS_FILE", &profile)], "PROFILE", "eu-north-1"),
        ("region=sa-east-1 access_key_id=OWN secret_access_key=swordfish", &keys, "OWN", "sa-east-1"),
    ] {
        setup.joins(&format!("{entry} {more}"), variables).await;
        let signature = setup.last_authorization();
        assert!(
            signature.contains(&format!("={key}/")) && signature.contains(&format!("/{region}/ec2/")),
            "{signature}"
        );
    }
    setup.logs("provider=aws tag_key=denied", &[], "(UnauthorizedOperation): check the credentials").await;
    setup.logs("provider=aws tag_key=endless", &[], "too many pages").await;
    setup.logs("provider=aws tag_key=other", &[], "no running machine matches").await;
    setup
        .logs(&format!("{entry} region=a"), &[("AWS_EC2_METADATA_DISABLED", "true")], "found no AWS credentials")
        .await;
}

#[tokio::test]
#[ignore = "needs namespaces: install ip, allow `unshare --map-root-user`, and pass --ignored"]
async fn aws_assumes_the_role_of_a_profile_without_imdsv2_and_while_it_is_throttled() {
    if !is_isolated() {
        return;
    }
    let setup = Setup::new().await;
    let server = setup.server.ip.to_string();
    let searches = AtomicU8::new(0);
    setup.cloud.serve(move |request| match (request.path.as_str(), request.parameter("Action")) {
        ("/latest/api/token", _) => (405, String::new()),
        (_, action) if action.starts_with("AssumeRole") => {
            let keys = "<AccessKeyId>ASIAASSUMED123456789</AccessKeyId><SecretAccessKey>swordfish</SecretAccessKey>\
                        <SessionToken>swordfish</SessionToken><Expiration>2200-01-01T00:00:00Z</Expiration>";
            (200, format!("<{action}Response><{action}Result><Credentials>{keys}</Credentials></{action}Result></{action}Response>"))
        }
        ("/", _) if searches.fetch_add(1, Ordering::Relaxed).is_multiple_of(2) => (503, "<Code>RequestLimitExceeded</Code>".to_owned()),
        _ => aws(request, &server, ""),
    });
    let entry = r#"provider=aws tag_key=role tag_value="a=b c""#;
    let role = "role_arn = arn:aws:iam::123456789012:role/a";
    let identity = setup.file("identity", "swordfish");
    let config = setup.file("config", &format!(
        "[default]\n{role}\ncredential_source = Ec2InstanceMetadata\n[profile chain]\n{role}\nsource_profile = default\n\
         [profile web]\n{role}\nweb_identity_token_file = {identity}\n"
    ));
    for profile in ["default", "chain", "web"] {
        setup.joins(entry, &[("AWS_CONFIG_FILE", &config), ("AWS_PROFILE", profile)]).await;
        assert!(setup.last_authorization().contains("ASSUMED"), "{profile}");
    }
    setup.logs(entry, &[("AWS_EC2_METADATA_V1_DISABLED", "true")], "found no AWS region").await;
}

#[tokio::test]
#[ignore = "needs namespaces: install ip, allow `unshare --map-root-user`, and pass --ignored"]
async fn k8s_finds_pods_by_a_token_or_a_plugin() {
    if !is_isolated() {
        return;
    }
    let setup = Setup::new().await;
    let pod = json!({"status": {"phase": "Running", "podIP": setup.server.ip}});
    setup.cloud.serve(move |request| {
        let selects = request.path == "/api/v1/namespaces/infra/pods" && request.parameter("labelSelector") == "a=b,c";
        let selects = selects && request.header("impersonate-user") != "guest";
        match (request.header("authorization"), request.parameter("continue").as_str()) {
            ("Bearer swordfish", "") if selects => {
                (200, json!({"items": [], "metadata": {"continue": "2"}}).to_string())
            }
            ("Bearer swordfish", "2") if selects => (200, json!({"items": [pod]}).to_string()),
            _ => (403, json!({"reason": "Forbidden", "message": "swordfish"}).to_string()),
        }
    });
    let kubeconfig = |user: &str| {
        let text = format!(
            "current-context: c\ncontexts:\n- name: c\n  context: {{cluster: k, user: u}}\n\
             clusters:\n- name: k\n  cluster:\n    server: {}\nusers:\n- name: u\n  user: {user}\n",
            setup.cloud.url
        );
        setup.file("kubeconfig", &text)
    };
    let entry = r#"provider=k8s namespace=infra label_selector="a=b,c""#;
    setup.joins(&format!("{entry} kubeconfig={}", kubeconfig("{token: swordfish}")), &[]).await;
    setup.file("token", "swordfish\n");
    setup.joins(entry, &[("KUBECONFIG", &kubeconfig("{tokenFile: token}"))]).await;
    let script = r#"printf '{"status": {"token": "%s"}}' "$T""#;
    let plugin =
        json!({"exec": {"command": "/bin/sh", "args": ["-c", script], "env": [{"name": "T", "value": "swordfish"}]}});
    setup.joins(entry, &[("KUBECONFIG", &kubeconfig(&plugin.to_string()))]).await;
    setup.logs(entry, &[("KUBECONFIG", &kubeconfig("{}"))], "403 Forbidden (Forbidden)").await;
    setup.logs(entry, &[("KUBECONFIG", &kubeconfig("{token: [swordfish"))], "not a valid kubeconfig file").await;
    setup.logs(entry, &[("KUBECONFIG", &kubeconfig("{auth-provider: {name: oidc}}"))], "has auth-provider").await;
    setup.logs(entry, &[("KUBECONFIG", &kubeconfig("{token: swordfish, as: guest}"))], "403 Forbidden").await;
    setup.logs(entry, &[], "found no Kubernetes cluster").await;
}

#[tokio::test]
#[ignore = "needs namespaces: install ip, allow `unshare --map-root-user`, and pass --ignored"]
async fn gce_finds_instances_by_tag_or_label() {
    if !is_isolated() {
        return;
    }
    let setup = Setup::new().await;
    let instance = json!({"tags": {"items": ["server"]}, "labels": {"role": "a"}, "networkInterfaces": [{"networkIP": setup.server.ip}]});
    setup.cloud.serve(move |request| {
        let token = |owner: &str| json!({"access_token": format!("swordfish-{owner}"), "expires_in": 3600});
        let body = match (request.path.as_str(), request.parameter("pageToken").as_str()) {
            ("/computeMetadata/v1/project/project-id", _) => return (200, "shop".to_owned()),
            ("/computeMetadata/v1/instance/service-accounts/default/token", _) => token("machine"),
            ("/token", _) => token("user"),
            ("/projects/shop/zones", _) if request.parameter("filter") == "name eq us-.*" => json!({}),
            ("/projects/shop/zones", _) => json!({"items": [{"name": "a"}, {"name": "b"}]}),
            ("/projects/shop/zones/a/instances", _) => json!({}),
            ("/projects/shop/zones/b/instances", "") => json!({"nextPageToken": "2"}),
            ("/projects/shop/zones/b/instances", "2") => json!({"items": [instance]}),
            _ => return (404, String::new()),
        };
        (200, body.to_string())
    });
    setup.joins("provider=gce tag_value=server", &[]).await;
    assert_eq!(setup.last_authorization(), "Bearer swordfish-machine");
    let user = json!({"type": "authorized_user", "client_id": "a", "client_secret": "swordfish",
        "refresh_token": "swordfish", "token_uri": format!("{}/token", setup.cloud.url)});
    let user = setup.file("user.json", &user.to_string());
    setup.joins("provider=gce label_key=role label_value=a", &[("GOOGLE_APPLICATION_CREDENTIALS", &user)]).await;
    assert_eq!(setup.last_authorization(), "Bearer swordfish-user");
    for selector in
        ["tag_value=other", "tag_value=server label_key=role label_value=b", "tag_value=server zone_pattern=us-.*"]
    {
        setup.logs(&format!("provider=gce {selector}"), &[], "no running machine matches").await;
    }
    setup.logs("provider=gce tag_value=server project_name=other", &[], "Compute Engine answered 404").await;
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn the_entry_point_runs_a_development_agent_only_without_a_cluster_in_its_files() {
    use std::os::unix::fs::PermissionsExt as _;
    let cluster = Cluster::new();
    let program = cluster.dir.join("lictor");
    write(&program, "#!/bin/sh\necho \"$@\"\n");
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();

    let cases = [
        ("a.json", "{\"server\":\r\n\ttrue}", false),
        ("a.hcl", "node_name = \"a\"\nserver    = true", false),
        ("a.hcl", "retry_join = [\"a\"]", false),
        ("a.hcl", "auto_config {\n  enabled = true\n}", false),
        ("a.hcl", "# server = true\nservice { name = \"server\" }", true),
        ("a.json", r#"{"server": false, "service": {"name": "web", "meta": {"is_server": "true"}}}"#, true),
    ];
    for (number, (name, text, is_dev)) in cases.into_iter().enumerate() {
        let mounted = cluster.dir.join(number.to_string());
        fs::create_dir(&mounted).unwrap();
        write(&mounted.join(name), text);
        let mut command = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../dist/entrypoint"));
        command.env("PATH", format!("{}:{}", cluster.dir.display(), std::env::var("PATH").unwrap()));
        command.env("CONSUL_CONFIG_DIR", &mounted).env("CONSUL_DISABLE_PERM_MGMT", "1");
        let arguments = String::from_utf8(command.output().await.unwrap().stdout).unwrap();
        assert!(arguments.starts_with("agent ") && arguments.contains(" -dev") == is_dev, "{text}: {arguments}");
    }
}

#[tokio::test]
#[ignore = "needs namespaces: install ip, allow `unshare --map-root-user`, and pass --ignored"]
async fn the_entry_point_reads_the_variables_of_consuls_image() {
    if !is_isolated() {
        return;
    }
    let cluster = Cluster::new();
    let mounted = cluster.dir.join("config");
    fs::create_dir(&mounted).unwrap();
    write(&mounted.join("agent.hcl"), r#"node_name = "overridden" datacenter = "mounted""#);
    let entry_point = |interface: &str| {
        let mut command = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../dist/entrypoint"));
        let programs = Path::new(LICTOR).parent().unwrap().display();
        command.env("PATH", format!("{programs}:{}", std::env::var("PATH").unwrap())).env("TMPDIR", &cluster.dir);
        command.envs([("CONSUL_BIND_INTERFACE", interface), ("CONSUL_CLIENT_INTERFACE", interface)]);
        command.env("CONSUL_LOCAL_CONFIG", r#"{"server": true, "bootstrap": true, "node_name": "local"}"#);
        command.env("CONSUL_CONFIG_DIR", &mounted);
        command
    };
    assert!(entry_point("absent0").arg("version").output().await.unwrap().status.success());
    let refused = entry_point("absent0").arg("agent").output().await.unwrap();
    assert!(!refused.status.success() && String::from_utf8_lossy(&refused.stderr).contains("CONSUL_BIND_INTERFACE"));
    // The first address of `lo` in this namespace, and a flag that takes precedence.
    for (flags, ip) in [(&[][..], "127.9.9.9"), (&["-bind=127.9.9.8", "-client=127.9.9.8"], "127.9.9.8")] {
        let directory = cluster.dir.join(ip.replace('.', "-"));
        let _agent = spawn(entry_point("lo").args(["agent", "-data-dir"]).arg(&directory).args(flags), &directory);
        let url = format!("http://{ip}:8500/v1/agent/members");
        let members = until("the agent", async || cluster.http.get(&url).send().await.ok()?.text().await.ok()).await;
        assert!(members.contains(r#""Name":"local""#) && members.contains(&format!(r#""Addr":"{ip}""#)), "{members}");
        assert!(members.contains(r#""dc":"mounted""#), "{members}");
    }
}
