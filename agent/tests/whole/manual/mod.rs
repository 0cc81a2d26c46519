//! Tests the manual (README and `docs`). Blocks of `sh` are run in order in one shell, as a reader pastes them, and must print what the
//! page shows below them; blocks of `bash` are not run. Blocks of `hcl` must be valid, and every metric must be described.
//!
//! The commands use 127.0.0.1:8500 and other fixed ports, so they run in a network namespace if the system allows one (`unshare`),
//! and otherwise on the machine's own ports if these are free. Linux only, because the tour uses all of 127.0.0.0/8.

use crate::support::cluster::LICTOR;
use lictor_harness::checkout;
use lictor_harness::namespace::unshare;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use std::collections::BTreeSet;
use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;
use tempfile::TempDir;
use tokio::sync::Mutex;

/// Time limit for the commands of one page. The tour takes about 25 s, and several times that on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(600);

/// The pages that start their own agents.
const TOURS: [&str; 2] = ["docs/tour.md", "docs/reference/local-cluster.md"];

/// The pages whose subject a development agent lacks.
const SECURE_ONLY: &[&str] = &["docs/access-control.md", "docs/mesh.md", "docs/routing.md", "docs/reference/xds.md"];

/// Commands of a page, with the output that is shown below them.
struct Block {
    commands: String,
    /// `None`: they may print anything, but must succeed.
    shown: Option<Vec<String>>,
}

impl Block {
    fn new(commands: &str, shown: &[&str]) -> Self {
        Self { commands: commands.to_owned(), shown: Some(shown.iter().map(|&line| line.to_owned()).collect()) }
    }

    fn secure_agent() -> Self {
        Self::new(include_str!("secure-agent.sh"), &[])
    }

    /// Starts an agent for the blocks that follow.
    fn agent(flags: &str) -> Self {
        Self::new(
            &format!(
                "lictor agent -dev -node=here {flags} > agent.log 2>&1 &\nuntil curl -s http://${{CONSUL_HTTP_ADDR:-127.0.0.1:8500}}/v1/health/node/here | grep -q serfHealth; do sleep 0.1; done"
            ),
            &[],
        )
    }
}

/// A temporary directory, removed if the test succeeds.
struct Folder(TempDir);

impl Folder {
    fn new(name: &str) -> Self {
        Self(TempDir::with_prefix(format!("lictor-manual-{name}-")).unwrap())
    }

    fn path(&self) -> &Path {
        self.0.path()
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("files are kept in {}", self.path().display());
            self.0.disable_cleanup(true);
        }
    }
}

/// A page by its path from the top.
fn page(path: &str) -> String {
    fs::read_to_string(top().join(path)).unwrap()
}

fn top() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// The paths of all pages.
fn pages() -> Vec<String> {
    let docs = checkout::files("docs/").into_iter().map(str::to_owned);
    let docs = docs.filter(|path| Path::new(path).extension().is_some_and(|extension| extension == "md"));
    let mut pages: Vec<String> = docs.chain(["README.md".to_owned()]).collect();
    pages.sort();
    pages
}

/// The fenced blocks as (language, text).
fn fenced(text: &str) -> impl Iterator<Item = (&str, &str)> {
    text.split("\n```").skip(1).step_by(2).map(|block| block.split_once('\n').unwrap())
}

/// The blocks of a page that are run: all of `sh`, except those that build the program.
fn blocks(page: &str) -> Vec<Block> {
    let mut found: Vec<Block> = Vec::new();
    let mut runs = false;
    for (language, text) in fenced(page) {
        if let Some(block) = found.last_mut().filter(|_| runs && language == "text") {
            block.shown = Some(text.lines().map(str::to_owned).collect());
        }
        runs = language == "sh" && !text.contains("cargo ");
        if runs {
            found.push(Block { commands: text.to_owned(), shown: None });
        }
    }
    found
}

/// Whether a line matches the shown one, in which `…` stands for any text.
fn fits(line: &str, shown: &str) -> bool {
    let mut parts = shown.split('…');
    let Some(mut rest) = line.strip_prefix(parts.next().unwrap()) else { return false };
    let mut open = false;
    for part in parts {
        let Some((_, after)) = rest.split_once(part) else { return false };
        rest = after;
        open = part.is_empty();
    }
    open || rest.is_empty()
}

#[test]
fn a_shown_line_fits_what_it_stands_for() {
    for (line, shown, expected) in [
        ("blue", "blue", true),
        ("blue", "bl", false),
        ("status: NXDOMAIN, id: 7", "status: NXDOMAIN, id: …", true),
        ("server2  id  leader  8", "server… leader …", true),
        ("server2  id  follower  8", "server… leader …", false),
        ("a b c", "a … d", false),
    ] {
        assert_eq!(fits(line, shown), expected, "{line:?} {shown:?}");
    }
}

/// Runs one test at a time where they share the machine's ports.
static TURN: Mutex<()> = Mutex::const_new(());

/// The network in which commands run.
enum Network {
    /// A namespace. All processes in it end with the shell.
    Own,
    Shared,
}

impl Network {
    const NAMESPACES: &[&str] = &["--net", "--pid", "--fork", "--kill-child"];

    /// `Err`: why the commands cannot run here.
    fn find() -> Result<Self, String> {
        for tool in ["bash", "curl", "dig", "python3"] {
            let tried = Command::new(tool).arg("--version").output();
            tried.map_err(|error| format!("the manual's commands need {tool}: {error}"))?;
        }
        if unshare(Self::NAMESPACES).is_ok() {
            return Ok(Self::Own);
        }
        for address in ["127.0.0.1:8500", "127.0.0.1:8600", "127.0.0.1:8080", "127.0.0.1:9500", "127.0.0.11:8500"] {
            TcpListener::bind(address).map_err(|error| {
                format!("the manual's commands need `unshare` and `ip`, or this machine's {address}: {error}")
            })?;
        }
        Ok(Self::Shared)
    }

    fn command(&self) -> Command {
        match self {
            Self::Own => {
                let mut command = unshare(Self::NAMESPACES).unwrap();
                command.args(["bash", "-c", "ip link set lo up && exec bash ./pasted"]);
                command
            }
            Self::Shared => {
                let mut command = Command::new("bash");
                command.arg("./pasted");
                command
            }
        }
    }
}

/// Pastes blocks into one shell in this directory; each must print what is shown below it.
async fn check(folder: &Path, blocks: &[Block]) {
    let turn = TURN.lock().await;
    let network = Network::find().unwrap();
    let _turn = matches!(network, Network::Shared).then_some(turn);
    let printed = paste(folder, &network, blocks).await;
    // bash's notes on jobs are no command's.
    let lines = printed.lines().filter(|line| !line.starts_with("./pasted: line "));
    let mut outputs = vec![Vec::new()];
    for line in lines {
        match line.split_once(END) {
            Some((rest, "")) => {
                // The last line may have no end of its own.
                outputs.last_mut().unwrap().extend((!rest.is_empty()).then_some(rest));
                outputs.push(Vec::new());
            }
            _ => outputs.last_mut().unwrap().push(line),
        }
    }
    assert_eq!(outputs.len(), blocks.len() + 1, "the shell ended early:\n{printed}");
    for (Block { commands, shown }, output) in blocks.iter().zip(outputs) {
        let printed = output.join("\n");
        let Some(shown) = shown else {
            let failed = output.iter().any(|line| line.starts_with(FAILED));
            assert!(!failed, "a command fails in\n\n{commands}\n\nwhich printed\n\n{printed}");
            continue;
        };
        let as_shown = output.iter().zip(shown).all(|(line, shown)| fits(line, shown));
        assert!(
            as_shown && output.len() == shown.len(),
            "the manual's\n\n{commands}\n\nshows\n\n{}\n\nand printed\n\n{printed}",
            shown.join("\n")
        );
    }
}

/// Printed after each block.
const END: &str = "@end";
/// Printed before a command that failed.
const FAILED: &str = "failed: ";

/// Runs the blocks and returns the whole output.
async fn paste(folder: &Path, network: &Network, blocks: &[Block]) -> String {
    // A command that fails unasked says so among what is printed, but for `wait`, which speaks of another command.
    let failed = format!(r#"case $BASH_COMMAND in wait*) ;; *) echo "{FAILED}$BASH_COMMAND" ;; esac"#);
    let mut script = format!("exec 2>&1\ntrap '{failed}' ERR\n");
    for block in blocks {
        script += &format!("{}\necho {END}\n", block.commands);
    }
    let mut command = network.command();
    fs::write(folder.join("pasted"), script).unwrap();
    let programs = [folder, Path::new(LICTOR).parent().unwrap()].map(|folder| folder.display().to_string()).join(":");
    let path = format!("{programs}:{}", std::env::var("PATH").unwrap());
    command.current_dir(folder).env("PATH", path).env("TMPDIR", folder).env_remove("CONSUL_HTTP_ADDR");
    for name in ["http_proxy", "all_proxy", "no_proxy"] {
        command.env_remove(name).env_remove(name.to_uppercase());
    }
    // What is printed goes to a file, as something left running would hold a pipe open.
    let printed = fs::File::create(folder.join("printed")).unwrap();
    let mut command = tokio::process::Command::from(command);
    command.stdin(Stdio::null()).stdout(printed).process_group(0).kill_on_drop(true);
    let mut shell = command.spawn().unwrap();
    let group = Pid::from_raw(shell.id().unwrap().cast_signed());
    let ended = tokio::time::timeout(TIMEOUT, shell.wait()).await;
    // Nothing that the manual started outlives the test.
    let _ = killpg(group, Signal::SIGKILL);
    let printed = fs::read_to_string(folder.join("printed")).unwrap();
    assert!(ended.is_ok(), "still waiting after {TIMEOUT:?}, and so far:\n{printed}");
    printed
}

#[tokio::test]
#[ignore = "needs curl, dig and python3: install them, and pass --ignored"]
async fn the_tours_do_what_they_say() {
    for tour in TOURS {
        let mut blocks = blocks(&page(tour));
        assert!(blocks.len() >= 10, "{tour} has its blocks");
        // It shows all that is printed.
        for block in &mut blocks {
            block.shown.get_or_insert_default();
        }
        check(Folder::new("tour").path(), &blocks).await;
    }
}

#[tokio::test]
#[ignore = "needs curl, dig and python3: install them, and pass --ignored"]
async fn the_pages_work_with_a_development_agent() {
    check_pages("dev", || Block::agent(""), SECURE_ONLY).await;
}

#[tokio::test]
#[ignore = "needs curl, dig and python3: install them, and pass --ignored"]
async fn the_pages_work_in_a_secure_cluster() {
    check_pages("secure", Block::secure_agent, &[]).await;

    // The tour's first block starts its own agent, and only that one has a chat.
    let mut blocks = blocks(page(TOURS[0]).split_once("\n## Be told of it").unwrap().0);
    blocks[0] = Block::secure_agent();
    check(Folder::new("secure-tour").path(), &blocks).await;
}

/// Runs each page that has no test of its own, with a new agent.
async fn check_pages(label: &str, agent: fn() -> Block, skipped: &[&str]) {
    let skipped = [skipped, &TOURS, &["docs/migration.md"]].concat();
    for name in pages().into_iter().filter(|name| !skipped.contains(&name.as_str())) {
        let mut blocks = blocks(&page(&name));
        if !blocks.is_empty() {
            blocks.insert(0, agent());
            check(Folder::new(&format!("{label}-{}", name.replace('/', "-"))).path(), &blocks).await;
        }
    }
}

#[tokio::test]
#[ignore = "needs curl, dig and python3: install them, and pass --ignored"]
async fn all_metrics_are_described() {
    let folder = Folder::new("metrics");
    let certificate = Block::new("(lictor tls ca create && lictor tls cert create -server) > made", &[]);
    let agent = Block::agent(
        "-hcl 'telemetry { prometheus_retention_time = \"1s\" disable_hostname = true }' -hcl 'tls { defaults { cert_file = \
         \"dc1-server-consul-0.pem\" key_file = \"dc1-server-consul-0-key.pem\" } }'",
    );
    let ask = Block::new("curl -s 'http://127.0.0.1:8500/v1/agent/metrics?format=prometheus' > metrics", &[]);
    check(folder.path(), &[certificate, agent, ask]).await;
    let shown = fs::read_to_string(folder.path().join("metrics")).unwrap();
    let shown: BTreeSet<&str> =
        shown.lines().filter_map(|line| line.strip_prefix("# TYPE consul_")?.split(' ').next()).collect();
    assert!(shown.len() > 30, "the agent has metrics: {shown:?}");
    let page = page("docs/reference/metrics.md");
    let (_, tables) = page.split_once("\n## Gauges\n").unwrap();
    let (tables, _) = tables.split_once("\n## Sidecar\n").unwrap();
    let rows = tables.lines().filter_map(|line| line.strip_prefix("| `")?.split(" | ").next());
    let described: BTreeSet<String> = rows
        .flat_map(|names| names.trim_end_matches('`').split("`, `"))
        .map(|name| name.replace(['.', '-'], "_"))
        .collect();
    let described: BTreeSet<&str> = described.iter().map(String::as_str).collect();
    assert_eq!(shown, described, "what an agent shows, and what docs/reference/metrics.md has");
}

/// Stands in for Consul: prints what `consul kv export` prints.
const EXPORT: &str = r#"#!/bin/sh
cat <<'END'
[
	{
		"key": "config/color",
		"flags": 0,
		"value": "cmVk"
	},
	{
		"key": "odd/a b?ü",
		"flags": 42,
		"value": "AP8="
	},
	{
		"key": "config/empty",
		"flags": 0,
		"value": ""
	}
]
END
"#;

#[tokio::test]
#[ignore = "needs curl, dig and python3: install them, and pass --ignored"]
async fn keys_move_over_from_consul() {
    let folder = Folder::new("move");
    let consul = folder.path().join("consul");
    fs::write(&consul, EXPORT).unwrap();
    fs::set_permissions(&consul, fs::Permissions::from_mode(0o755)).unwrap();
    let moving = blocks(&page("docs/migration.md"));
    let moving = moving.iter().find(|block| block.commands.contains("kv export")).unwrap();
    let given = Block::new;
    let blocks = [
        given("export CONSUL_HTTP_ADDR=127.0.0.1:9500", &[]),
        Block::agent("-http-port=9500"),
        given(&moving.commands, &["Imported: config/color", "Imported: odd/a b?ü", "Imported: config/empty"]),
        given("lictor kv get -keys -separator=", &["config/color", "config/empty", "odd/a b?ü"]),
        given("lictor kv get config/color; lictor kv get config/empty", &["red", ""]),
        given("lictor kv get -base64 'odd/a b?ü'", &["AP8="]),
        given("lictor kv get -detailed 'odd/a b?ü' | grep -a Flags", &["Flags            42"]),
    ];
    check(folder.path(), &blocks).await;
}

#[test]
fn the_configurations_are_valid() {
    let folder = Folder::new("configuration");
    let pages: Vec<String> = pages().iter().map(|name| page(name)).collect();
    let found: Vec<&str> = pages
        .iter()
        .flat_map(|page| fenced(page))
        .filter(|(language, _)| *language == "hcl")
        .map(|(_, configuration)| configuration)
        .collect();
    assert!(found.len() > 8, "the manual has configurations: {found:?}");
    // What each may leave to others: a directory, and an address, which depends on the machine unless it is given.
    let around = folder.path().join("around.hcl");
    fs::write(&around, "data_dir = \"/var/lib/lictor\"\nbind_addr = \"10.0.0.11\"").unwrap();
    for (place, configuration) in found.into_iter().enumerate() {
        let file = folder.path().join(format!("{place}.hcl"));
        let entry = configuration.starts_with("Kind = ");
        let entry = entry.then(|| format!("config_entries {{\nbootstrap {{\n{configuration}\n}}\n}}"));
        fs::write(&file, entry.as_deref().unwrap_or(configuration)).unwrap();
        let output = Command::new(LICTOR).arg("validate").args([&around, &file]).output().unwrap();
        assert!(output.status.success(), "{configuration}\n{}", String::from_utf8_lossy(&output.stderr));
    }
}
