//! The files of a production cluster, as `lictor secure` makes them: TLS, encrypted gossip and default deny.

use crate::cluster::{Cluster, Result};
use std::path::PathBuf;
use std::process::{Command, Stdio};

/// The folder of `lictor secure init`, and the management token in it.
pub struct Folder {
    pub path: PathBuf,
    pub root: String,
}

impl Folder {
    /// For servers on hosts 1 to `count`, whose configuration is in `server1`, `server2` and so on.
    pub fn init(cluster: &Cluster, count: u8) -> Result<Self> {
        let mut words = vec!["secure".to_owned(), "init".to_owned()];
        words.extend((1..=count).map(|host| format!("-server={}", cluster.ip(host))));
        run(cluster, &words)?;
        let path = cluster.dir.join("secure");
        let root = std::fs::read_to_string(path.join("operator/management-token"))?.trim().to_owned();
        Ok(Self { path, root })
    }
}

/// The configuration directory of a client agent.
pub fn config_dir(cluster: &Cluster, name: &str) -> PathBuf {
    cluster.dir.join(format!("{name}.config"))
}

/// Invites a client agent, and returns its configuration directory.
pub fn invite(cluster: &Cluster, name: &str) -> Result<PathBuf> {
    let line = run(cluster, &["secure".to_owned(), "join-token".to_owned(), format!("-node={name}")])?;
    let files = config_dir(cluster, name);
    let mut join: Vec<String> = line.split_whitespace().skip(1).map(str::to_owned).collect();
    join.push(format!("-folder={}", files.display()));
    run(cluster, &join)?;
    Ok(files)
}

fn run(cluster: &Cluster, words: &[String]) -> Result<String> {
    let output = Command::new(&cluster.program).args(words).current_dir(&cluster.dir).stdin(Stdio::null()).output()?;
    if !output.status.success() {
        return Err(format!("lictor {}: {}", words.join(" "), String::from_utf8_lossy(&output.stderr)).into());
    }
    Ok(String::from_utf8(output.stdout)?)
}
