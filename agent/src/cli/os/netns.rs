//! The packet filter and the listeners of a network namespace of Linux.

use lictor_base::cause::cause;
use std::collections::BTreeSet;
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

/// The namespace with this path, or that of this process.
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

    /// The TCP ports that other machines can connect to; `None` if they cannot be read.
    pub(crate) fn listening_ports(&self) -> Option<BTreeSet<u16>> {
        // The status is ignored, because a kernel without IPv6 lacks the second file.
        let tables = self.command("cat").args(["/proc/net/tcp", "/proc/net/tcp6"]).output().ok()?.stdout;
        (!tables.is_empty()).then(|| String::from_utf8_lossy(&tables).lines().filter_map(listening_port).collect())
    }
}

fn listening_port(row: &str) -> Option<u16> {
    const LISTEN: &str = "0A";
    let [_, local, _, LISTEN, ..] = Vec::from_iter(row.split_whitespace())[..] else { return None };
    let (address, port) = local.split_once(':')?;
    // The address is printed as words of 32 bits in the machine's byte order.
    let word = |at| u32::from_str_radix(address.get(at..at + 8)?, 16).ok().map(u32::to_ne_bytes);
    let address = match (0..address.len()).step_by(8).map(word).collect::<Option<Vec<_>>>()?.as_slice() {
        [octets] => IpAddr::from(*octets),
        words => IpAddr::from(<[u8; 16]>::try_from(words.as_flattened()).ok()?),
    };
    if address.to_canonical().is_loopback() { None } else { u16::from_str_radix(port, 16).ok() }
}
