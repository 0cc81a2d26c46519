//! The program's life and its registration, beside one agent.

use super::{Sidecar, states};
use crate::support::cluster::{Agent, Cluster, LICTOR, lictor, until, write};
use nix::sys::signal::Signal::{SIGHUP, SIGINT, SIGKILL, SIGPROF, SIGTERM, SIGTTIN};
use std::net::TcpListener;
use std::process::{Command, Stdio};
use tokio::signal::unix::{SignalKind, signal};

/// Prints its process id and each line of its input, and exits with the code on a line `exit N`.
const ECHO: &str = r#"echo $$; while read -r word code; do [ "$word" = exit ] && exit "$code"; echo "$word"; done"#;

struct Setup {
    cluster: Cluster,
    agent: Agent,
}

impl Setup {
    async fn new() -> Self {
        let cluster = Cluster::new();
        let agent = cluster.agent(1, "dev", &["-dev"]);
        cluster.up(&agent).await;
        Self { cluster, agent }
    }

    fn sidecar(&self, flags: &str, program: &[&str]) -> Sidecar {
        Sidecar::start(&self.cluster, &format!("-http-addr={}:8500 {flags}", self.agent.ip), program)
    }

    async fn web_becomes(&self, expected: &[&str]) {
        let states = async || states(&self.cluster, &self.agent, "", "web").await;
        until(&format!("web as {expected:?}"), async || (states().await == expected).then_some(())).await;
    }
}

#[tokio::test]
async fn an_instance_gets_traffic_once_it_is_healthy_and_leaves_with_its_program() {
    let setup = Setup::new().await;
    let ip = setup.cluster.ip(9);
    let mut sidecar = setup.sidecar(&format!("-name=web -address={ip} -port=8080"), &["sh", "-c", ECHO]);
    sidecar.type_line("hello");
    sidecar.prints("hello").await;
    setup.web_becomes(&["critical"]).await;
    let _port = TcpListener::bind((ip, 8080)).unwrap();
    setup.web_becomes(&["passing"]).await;
    let services = setup.cluster.json(&setup.agent, "/v1/agent/services").await;
    assert_eq!(services[format!("web-{ip}-8080")]["Port"], 8080, "{services}");

    until("its health in the log", async || sidecar.stderr().contains("is healthy").then_some(())).await;

    let mut second = setup.sidecar(&format!("-name=web -id=web-{ip}-8080 -address={ip} -port=8081"), &["true"]);
    assert_eq!(second.exit_code().await, 1);
    assert!(second.stderr().contains("another sidecar uses the id"), "{}", second.stderr());

    sidecar.type_line("exit 7");
    assert_eq!(sidecar.exit_code().await, 7);
    assert_eq!(setup.cluster.json(&setup.agent, "/v1/agent/services").await.to_string(), "{}");
    assert_eq!(sidecar.stdout(), format!("{}\nhello\n", sidecar.program()), "standard output is the program's");
}

#[tokio::test]
async fn the_program_is_signalled_after_the_drain_and_killed_after_the_grace_period() {
    let setup = Setup::new().await;
    // Under `nohup`, children inherit that SIGHUP is ignored. A handler here gives them the default action.
    let _handler = signal(SignalKind::hangup()).unwrap();
    let program = ["sh", "-c", "trap 'echo hup' HUP; trap 'echo term' TERM; echo ready; while :; do sleep 0.05; done"];
    let mut sidecar = setup.sidecar("-name=web -drain=1h -grace=1s", &program);
    sidecar.prints("ready").await;
    setup.web_becomes(&["passing"]).await;
    sidecar.signal(SIGTERM);
    setup.web_becomes(&["maintenance"]).await;
    sidecar.signal(SIGTERM);
    sidecar.signal(SIGHUP);
    sidecar.prints("hup").await;
    assert_eq!(sidecar.stdout(), "ready\nhup\n");

    sidecar.signal(SIGINT);
    assert_eq!(sidecar.exit_code().await, 128 + 9);
    assert_eq!(sidecar.stdout(), "ready\nhup\nterm\n");
    setup.web_becomes(&[]).await;
}

#[tokio::test]
async fn a_mistake_is_one_error_before_the_program_starts() {
    let setup = Setup::new().await;
    let ip = setup.cluster.ip(9);
    let _taken = TcpListener::bind((ip, 9000)).unwrap();
    write(&setup.cluster.dir.join("two.hcl"), "services = [{ name = \"a\" }, { name = \"b\" }]");
    write(
        &setup.cluster.dir.join("script.hcl"),
        "service { name = \"a\" check { args = [\"true\"] interval = \"1s\" } }",
    );
    let windows = setup.cluster.dir.join("windows.sh");
    write(&windows, "#!/bin/sh\r\ntouch started\r\n");
    std::fs::set_permissions(windows, std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
    let touch: &[&str] = &["touch", "started"];
    for (flags, program, expected) in [
        ("-name=web", &["no-such-program"][..], "\"no-such-program\" is not in PATH"),
        ("-name=web -restart=on-failure", &["./windows.sh"], r#"its first line names "/bin/sh\r""#),
        ("-name=web", &["./two.hcl"], "cannot be run: permission denied"),
        (&format!("-name=web -address={ip} -port=9000"), touch, "port 9000 is in use"),
        (&format!("-name=web -upstream-bind={ip} -upstream=db:9000"), touch, "\"db\" cannot listen on"),
        (&format!("-name=web -address={ip} -port=9001 -metrics={ip}:9001"), touch, "port 9001 is also that of"),
        ("-name=web -address=127.0.0.1:80", touch, "give the port in -port"),
        ("-name=web -upstream=db", touch, "-upstream=db: write NAME:PORT"),
        ("-name=web -check=/health", touch, "-check=/health: write an http://"),
        ("-name=web -address=0.0.0.0", touch, "Invalid service address"),
        ("-name=web -drain=5", touch, "-drain=5: write a number and a unit"),
        ("-name=web -bind=127.0.0.1", touch, "-bind configures the embedded agent"),
        ("-name=web -stop-signal=KILL", touch, "write TERM, INT"),
        ("-name=web -wait-for=db", touch, "name an -upstream"),
        ("-name=web -idle-timeout=db=1s", touch, "not the name of an upstream"),
        ("-port=80", touch, "also give -name"),
        ("-service=two.hcl", touch, "it defines 2 services"),
        ("-service=script.hcl", touch, "Scripts are disabled"),
        ("", touch, "Nothing to do"),
    ] {
        let mut sidecar = setup.sidecar(flags, program);
        assert_eq!(sidecar.exit_code().await, 1, "{flags}");
        let error = sidecar.stderr();
        assert!(error.contains(expected) && error.lines().count() == 1, "{flags}: {error}");
    }
    let flags = format!("-name=web -join={0} -bind={0} -client={0} -log-level=error", setup.agent.ip);
    let mut embedded = Sidecar::start(&setup.cluster, &flags, touch);
    assert_eq!(embedded.exit_code().await, 1);
    assert!(embedded.stderr().starts_with("the embedded agent has stopped: "), "{}", embedded.stderr());

    assert!(!setup.cluster.dir.join("started").exists());
    assert_eq!(setup.cluster.json(&setup.agent, "/v1/agent/services").await.to_string(), "{}");
}

#[tokio::test]
async fn a_program_runs_without_its_agent_and_is_registered_whenever_the_agent_returns() {
    let mut setup = Setup::new().await;
    setup.agent.kill();
    write(&setup.cluster.dir.join("web.hcl"), "service { name = \"web\" tags = [\"file\"] }");
    let mut command = Command::new(LICTOR);
    command.args(["sidecar", "--", "sh", "-c", ECHO]).env("LICTOR_HTTP_ADDR", format!("{}:8500", setup.agent.ip));
    command.env("LICTOR_SIDECAR_SERVICE", "web.hcl").env("LICTOR_SIDECAR_TAG", "a,b").env("LICTOR_SIDECAR_ID", "w");
    let mut sidecar = Sidecar::spawn(&setup.cluster, command);
    sidecar.type_line("running");
    sidecar.prints("running").await;
    for _ in 0..2 {
        // A development agent forgets its services.
        setup.agent.kill();
        setup.agent.start();
        setup.cluster.up(&setup.agent).await;
        setup.web_becomes(&["passing"]).await;
    }
    let service = setup.cluster.json(&setup.agent, "/v1/agent/service/w").await;
    assert_eq!(service["Tags"].to_string(), r#"["file","a","b"]"#);
}

#[tokio::test]
async fn a_failed_program_is_restarted_and_stays_in_an_operators_maintenance() {
    let setup = Setup::new().await;
    let mut sidecar = setup.sidecar("-name=web -id=w -restart=on-failure", &["sh", "-c", ECHO]);
    for (round, expected) in [("one", "passing"), ("two", "maintenance")] {
        setup.web_becomes(&["passing"]).await;
        if expected == "maintenance" {
            assert_eq!(lictor(Some(&setup.agent), &["maint", "-enable", "-service=w"]).0, 0);
        }
        let registrations = sidecar.stderr().matches(" registered").count();
        sidecar.type_line("exit 3");
        sidecar.type_line(round);
        sidecar.prints(round).await;
        until("a registration", async || {
            (sidecar.stderr().matches(" registered").count() > registrations).then_some(())
        })
        .await;
        setup.web_becomes(&[expected]).await;
    }
    sidecar.type_line("exit 0");
    assert_eq!(sidecar.exit_code().await, 0);

    let mut next = setup.sidecar("-name=web -id=w", &["sh", "-c", ECHO]);
    until("its registration", async || next.stderr().contains(" registered").then_some(())).await;
    setup.web_becomes(&["maintenance"]).await;
    assert_eq!(lictor(Some(&setup.agent), &["maint", "-disable", "-service=w"]).0, 0);
    setup.web_becomes(&["passing"]).await;

    assert_eq!(lictor(Some(&setup.agent), &["drain", "-service=w"]).0, 0);
    next.type_line("exit 1");
    assert_eq!(next.exit_code().await, 1);
    setup.web_becomes(&[]).await;
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_killed_sidecar_fails_and_its_successor_starts_afresh() {
    let setup = Setup::new().await;
    let program = ["sh", "-c", "(trap 'echo term; exit' TERM; echo ready; while :; do sleep 0.05; done); true"];
    let killed = setup.sidecar("-name=web -id=w -drain=1h", &program);
    killed.prints("ready").await;
    setup.web_becomes(&["passing"]).await;
    killed.signal(SIGKILL);
    killed.prints("term").await;
    setup.web_becomes(&["critical"]).await;

    let draining = setup.sidecar("-name=web -id=w -drain=1h", &[]);
    setup.web_becomes(&["passing"]).await;
    draining.signal(SIGTERM);
    setup.web_becomes(&["maintenance"]).await;
    drop(draining);
    let mut last = setup.sidecar("-name=web -id=w -drain=0", &[]);
    setup.web_becomes(&["passing"]).await;
    last.signal(SIGTERM);
    assert_eq!(last.exit_code().await, 0);
    setup.web_becomes(&[]).await;
}

#[cfg(target_os = "linux")]
#[tokio::test]
#[ignore = "needs its own /proc: allow `unshare --map-root-user --pid --mount-proc`, and pass --ignored"]
async fn as_pid_1_sidecar_and_agent_reap_orphans() {
    // The orphan's entry in /proc stays until it is reaped.
    const ORPHAN: &str =
        "pid=$(sleep 0.1 >/dev/null & echo $!); while [ -e /proc/$pid ]; do sleep 0.05; done; touch reaped";
    let unshare = || lictor_harness::namespace::unshare(&["--pid", "--fork", "--kill-child", "--mount-proc"]).unwrap();
    let cluster = Cluster::new();
    let ip = cluster.ip(1);
    let reaped = cluster.dir.join("reaped");
    let mut command = unshare();
    let check = format!("-hcl=check {{ name = \"c\" interval = \"1h\" args = [\"sh\", \"-c\", {ORPHAN:?}] }}");
    command.args([LICTOR, "agent", "-dev", "-enable-local-script-checks", &check]);
    command.args([format!("-bind={ip}"), format!("-client={ip}")]);
    let _agent = Sidecar::spawn(&cluster, command);
    until("the agent's reaping", async || std::fs::remove_file(&reaped).ok()).await;

    let mut command = unshare();
    command.args([LICTOR, "sidecar", "-name=web", "-drain=0", &format!("-http-addr={ip}:8500"), "--", "sh", "-c"]);
    command.arg(format!("trap 'exit 5' TERM; {ORPHAN}; kill 1; while :; do sleep 0.05; done"));
    assert_eq!(Sidecar::spawn(&cluster, command).exit_code().await, 5);
    assert!(reaped.exists());
}

#[tokio::test]
async fn the_default_check_tests_the_published_address_and_upstreams_outlast_the_program() {
    let setup = Setup::new().await;
    let program = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = program.local_addr().unwrap().port();
    let ip = setup.cluster.ip(9);
    let mut sidecar = setup
        .sidecar(&format!("-name=web -port={port} -drain=0 -grace=1h -upstream-bind={ip} -http-upstream=db:9000"), &[]);
    sidecar.logs("listens on loopback").await;
    setup.web_becomes(&["critical"]).await;
    let published = TcpListener::bind((setup.agent.ip, port)).unwrap();
    setup.web_becomes(&["passing"]).await;
    sidecar.signal(SIGTERM);
    setup.web_becomes(&[]).await;
    assert_eq!(setup.cluster.http.get(format!("http://{ip}:9000")).send().await.unwrap().status(), 503);
    drop((program, published));
    assert_eq!(sidecar.exit_code().await, 0);
}

#[tokio::test]
async fn neither_a_full_log_nor_a_signal_suspends_the_sidecar_and_its_successor_stays_registered() {
    let setup = Setup::new().await;
    let (_unread, log) = std::io::pipe().unwrap();
    let mut command = Command::new(LICTOR);
    command.args([
        "sidecar",
        &format!("-http-addr={}:8500", setup.agent.ip),
        "-name=web",
        "-drain=1s",
        "-stop-signal=USR1",
        "--",
    ]);
    command.args(["sh", "-c", "trap '' TTIN; trap 'exit 5' USR1; yes >&2 & wait"]).stdin(Stdio::null()).stderr(log);
    let mut old = Sidecar { child: command.spawn().unwrap(), path: setup.cluster.dir.clone() };
    setup.web_becomes(&["passing"]).await;
    let new = setup.sidecar("-name=web", &[]);
    new.logs("is healthy").await;
    for signal in [SIGTTIN, SIGPROF, SIGTERM] {
        old.signal(signal);
    }
    assert_eq!(old.exit_code().await, 5);
    assert_eq!(states(&setup.cluster, &setup.agent, "", "web").await, ["passing"]);
}

/// A job that writes to its upstream and exits, and the port of that upstream's only instance.
async fn job(setup: &Setup, flags: &str, script: &str) -> (Sidecar, tokio::net::TcpListener) {
    let ip = setup.cluster.ip(9);
    let collector = tokio::net::TcpSocket::new_v4().unwrap();
    collector.set_recv_buffer_size(4096).unwrap();
    collector.bind((ip, 0).into()).unwrap();
    let collector = collector.listen(16).unwrap();
    let port = collector.local_addr().unwrap().port();
    let service = serde_json::json!({"Name": "web", "Address": ip, "Port": port}).to_string();
    setup.cluster.put(&setup.agent, "/v1/agent/service/register", service).await.unwrap();
    setup.web_becomes(&["passing"]).await;
    let script = format!("exec 3>/dev/tcp/{ip}/9000; {script}; echo written");
    let flags = format!("-upstream-bind={ip} -upstream=web:9000 -wait-for=web {flags}");
    (setup.sidecar(&flags, &["bash", "-c", &script]), collector)
}

#[tokio::test]
async fn what_a_program_wrote_is_delivered_after_its_exit_to_a_recipient_that_never_closes() {
    let setup = Setup::new().await;
    for (size, threads) in [(1, 1), (1, 3), (512 << 10, 1), (512 << 10, 3)] {
        let flags = format!("-grace=1h -threads={threads}");
        let (mut sidecar, collector) = job(&setup, &flags, &format!("head -c {size} /dev/zero >&3")).await;
        sidecar.prints("written").await;
        let (mut connection, _) = collector.accept().await.unwrap();
        assert_eq!(tokio::io::copy(&mut connection, &mut tokio::io::sink()).await.unwrap(), size);
        assert_eq!(sidecar.exit_code().await, 0);
    }
}

#[tokio::test]
async fn data_that_is_not_read_within_the_grace_period_is_reported_and_does_not_look_complete() {
    let setup = Setup::new().await;
    let (mut sidecar, collector) = job(&setup, "-grace=1s", "head -c 524288 /dev/zero >&3").await;
    assert_eq!(sidecar.exit_code().await, 0);
    assert!(sidecar.stderr().contains("data that is not delivered"), "{}", sidecar.stderr());
    let (mut connection, _) = collector.accept().await.unwrap();
    assert!(tokio::io::copy(&mut connection, &mut tokio::io::sink()).await.is_err());
}

#[tokio::test]
async fn a_program_that_waits_for_an_upstream_is_neither_deregistered_nor_done() {
    let setup = Setup::new().await;
    let flags = format!("-name=web -id=web -upstream-bind={} -upstream=db:9000 -wait-for=db", setup.cluster.ip(9));
    let checks = async || {
        let checks = setup.cluster.json(&setup.agent, "/v1/agent/checks").await;
        Vec::from_iter(
            checks.as_object().unwrap().iter().map(|(id, check)| format!("{id} {}", check["Status"].as_str().unwrap())),
        )
    };
    // The heartbeat is the check that deregisters.
    let waits = async || (checks().await == ["sidecar-start:web critical", "sidecar:web passing"]).then_some(());
    let mut stopped = setup.sidecar(&flags, &["true"]);
    until("the wait", &waits).await;
    stopped.signal(SIGTERM);
    assert_eq!(stopped.exit_code().await, 143);

    let _sidecar = setup.sidecar(&flags, &["sh", "-c", ECHO]);
    until("the wait", &waits).await;
    setup.cluster.put(&setup.agent, "/v1/agent/service/maintenance/web?enable=true", String::new()).await.unwrap();
    let db = r#"{"Name": "db", "Port": 1}"#.to_owned();
    setup.cluster.put(&setup.agent, "/v1/agent/service/register", db).await.unwrap();
    until("the start", async || {
        (checks().await == ["_service_maintenance:web critical", "sidecar:web passing"]).then_some(())
    })
    .await;
}

#[tokio::test]
async fn only_the_program_tells_the_service_manager_that_it_is_ready() {
    let cluster = Cluster::new();
    let path = cluster.dir.join("notify");
    let manager = std::os::unix::net::UnixDatagram::bind(&path).unwrap();
    manager.set_nonblocking(true).unwrap();
    let server = cluster.agent(1, "dev", &["-dev"]);
    cluster.up(&server).await;
    let program = "sh -c 'echo $$ $WATCHDOG_PID $NOTIFY_SOCKET; cat'";
    let agent = format!("-join={} -bind={ip} -client={ip} -node=own", server.ip, ip = cluster.ip(2));
    let start = format!("WATCHDOG_PID=$$ exec {LICTOR} sidecar -name=web {agent} -- {program}");
    let mut command = Command::new("sh");
    command.args(["-c", &start]).env("NOTIFY_SOCKET", &path);
    let sidecar = Sidecar::spawn(&cluster, command);
    sidecar.prints("notify").await;
    until("its registration", async || (states(&cluster, &server, "", "web").await == ["passing"]).then_some(())).await;
    let output = sidecar.stdout();
    assert!(matches!(Vec::from_iter(output.split(' '))[..], [own, watched, _] if own == watched), "{output}");
    let mut message = [0; 100];
    assert!(manager.recv(&mut message).is_err());
    manager.send_to(b"MAINPID=1\nREADY=1", output.split_whitespace().last().unwrap()).unwrap();
    let length = until("the relayed message", async || manager.recv(&mut message).ok()).await;
    assert!(message[..length] == *b"READY=1" || !cfg!(target_os = "linux"));
}
