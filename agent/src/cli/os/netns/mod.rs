//! Runs programs in a network namespace of Linux, to change its packet filter and to read its state. The submodules parse
//! what the programs print.

mod addresses;
mod listener;
mod publication;

pub(crate) use listener::Listener;
pub(crate) use publication::{Publication, port_range};

use addresses::addresses;
use lictor_base::cause::cause;
use std::io::{self, Write as _};
use std::net::IpAddr;
use std::process::{Command, Stdio};

#[derive(Debug, thiserror::Error)]
pub(crate) enum NftError {
    #[error("Error running {program}: {}; this needs Linux with nftables, and nsenter for -netns", cause(.source))]
    Run { program: String, source: io::Error },
    #[error("The rules are unchanged: {0}\nThis needs nftables and CAP_NET_ADMIN, and CAP_SYS_ADMIN for -netns")]
    Refused(String),
}

/// A network namespace, given by its path; `None` is the namespace of this process.
pub(crate) struct Namespace(pub(crate) Option<String>);

impl Namespace {
    fn command(&self, program: &str) -> Command {
        let Some(path) = &self.0 else { return Command::new(program) };
        let mut command = Command::new("nsenter");
        command.args([&format!("--net={path}"), "--", program]);
        command
    }

    /// Applies a script of nftables as one transaction.
    pub(crate) fn apply(&self, script: &str) -> Result<(), NftError> {
        let mut command = self.command("nft");
        let program = command.get_program().display().to_string();
        let failed = |source| NftError::Run { program: program.clone(), source };
        let mut child =
            command.args(["-f", "-"]).stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().map_err(failed)?;
        let written = child.stdin.take().expect("it is piped").write_all(script.as_bytes());
        let output = child.wait_with_output().map_err(failed)?;
        if !output.status.success() {
            return Err(NftError::Refused(String::from_utf8_lossy(&output.stderr).trim().to_owned()));
        }
        written.map_err(failed)
    }

    /// Runs a program and returns its output, even after a partial failure: a kernel without IPv6 lacks some files.
    fn output(&self, program: &str, arguments: &[&str]) -> Option<String> {
        let output = self.command(program).args(arguments).output().ok()?;
        (output.status.success() || !output.stdout.is_empty()).then(|| String::from_utf8_lossy(&output.stdout).into())
    }

    /// The TCP listeners of the namespace; `None` if they cannot be read.
    pub(crate) fn listeners(&self) -> Option<Vec<Listener>> {
        Some(self.output("cat", &["/proc/net/tcp", "/proc/net/tcp6"])?.lines().filter_map(Listener::parse).collect())
    }

    /// The namespace's IP addresses, except loopback.
    pub(crate) fn addresses(&self) -> Vec<IpAddr> {
        let tables = self.output("cat", &["/proc/net/fib_trie", "/proc/net/if_inet6"]).unwrap_or_default();
        addresses(&tables).filter(|address| !address.is_loopback()).collect()
    }

    /// The ports that other programs' NAT rules publish, as for a container. `None` if the rules cannot be read.
    pub(crate) fn publications(&self) -> Option<Vec<Publication>> {
        let ruleset = self.output("nft", &["list", "ruleset"])?;
        // nftables does not list the rules of legacy iptables, whose program has either name.
        let legacy = ["iptables-legacy-save", "iptables-save"].iter().find_map(|program| self.output(program, &[]));
        let tables = ruleset.split("\n}").filter(|table| !table.trim_start().starts_with("table inet lictor "));
        Some(tables.chain(legacy.as_deref()).flat_map(str::lines).filter_map(Publication::parse).collect())
    }
}
