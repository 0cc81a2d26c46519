//! Starts programs with the limit of open files that the agent itself was given. Some cannot cope with more (`select`), or
//! iterate over all possible descriptors.
//!
//! Safe Rust can run nothing between fork and exec. Such a program therefore starts as lictor itself, which restores
//! the limit and then execs the program.

use super::open_files::OpenFiles;
use crate::console;
use lictor_base::cause::cause;
use lictor_config::LogLevel;
use rlimit::Resource;
use std::ffi::OsString;
use std::io::{self, PipeReader, Read as _, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Command, ExitCode, Stdio};

/// First argument of a process that is to become another program. The soft and the hard limit follow, then the program.
const BECOME: &str = "--become";
/// As [`BECOME`], for a sidecar's program. The sidecar's process id precedes the limits.
const BECOME_SUPERVISED: &str = "--become-supervised";
/// As [`BECOME_SUPERVISED`], for a sidecar that logs JSON.
const BECOME_SUPERVISED_JSON: &str = "--become-supervised-json";
/// The exit code of a shell for a program that it cannot run.
const CANNOT_RUN: u8 = 126;

impl OpenFiles {
    /// A command that starts a program with these limits and no input, and the pipe that reports whether it started.
    ///
    /// # Errors
    /// If the pipe cannot be created, or the path of lictor is unknown.
    pub(crate) fn start(self, program: &str, arguments: &[String]) -> io::Result<(Command, ExecErrorPipe)> {
        let (error_pipe, writer) = io::pipe()?;
        let mut command = Command::new(own_path()?);
        command.args([BECOME, &self.soft.to_string(), &self.hard.to_string(), program]).args(arguments).stdin(writer);
        Ok((command, ExecErrorPipe(error_pipe)))
    }
}

/// The path by which this program starts itself, even if its file was replaced meanwhile.
pub(super) fn own_path() -> io::Result<PathBuf> {
    if cfg!(target_os = "linux") { Ok(PathBuf::from("/proc/self/exe")) } else { std::env::current_exe() }
}

/// A command that starts a program with this process's standard streams, and with the original limits if they were
/// raised.
///
/// # Errors
/// When the limits or the path of lictor are unknown.
pub fn supervised(original: Option<OpenFiles>, program: &str, arguments: &[String]) -> io::Result<Command> {
    let (soft, hard) = original.map_or_else(|| Resource::NOFILE.get(), |files| Ok((files.soft, files.hard)))?;
    let mut command = Command::new(own_path()?);
    let mode = if console::is_json() { BECOME_SUPERVISED_JSON } else { BECOME_SUPERVISED };
    command.args([mode, &std::process::id().to_string(), &soft.to_string(), &hard.to_string()]);
    command.arg(program).args(arguments);
    Ok(command)
}

/// Whether systemd has passed listening sockets to this process (`sd_listen_fds`).
pub fn has_sockets_from_systemd(process: u32) -> bool {
    names_process("LISTEN_PID", process)
}

fn names_process(variable: &str, process: u32) -> bool {
    std::env::var(variable).is_ok_and(|pid| pid.parse() == Ok(process))
}

/// A pipe that reports why a program could not be started. It can be read once the process has ended.
#[derive(Debug)]
pub struct ExecErrorPipe(PipeReader);

impl ExecErrorPipe {
    /// The error, if there was one.
    pub(crate) fn read(mut self) -> Option<io::Error> {
        let mut code = [0; 4];
        self.0.read_exact(&mut code).ok()?;
        Some(io::Error::from_raw_os_error(i32::from_ne_bytes(code)))
    }
}

/// Execs another program if this process was started for that; otherwise does nothing. Must be called before anything
/// else.
pub fn run_helper() -> Option<ExitCode> {
    let mut arguments = std::env::args_os().skip(1);
    match arguments.next()?.to_str()? {
        BECOME => exec_script(arguments),
        super::watchdog::ARGUMENT => super::watchdog::run(arguments),
        BECOME_SUPERVISED => exec_supervised(arguments),
        BECOME_SUPERVISED_JSON => {
            console::use_json();
            exec_supervised(arguments)
        }
        _ => None,
    }
}

/// The limits and the program that the arguments name.
fn target(mut arguments: impl Iterator<Item = OsString>) -> Option<(OpenFiles, Command)> {
    let mut limit = || arguments.next()?.to_str()?.parse().ok();
    let files = OpenFiles { soft: limit()?, hard: limit()? };
    let mut command = Command::new(arguments.next()?);
    command.args(arguments);
    Some((files, command))
}

fn exec(files: OpenFiles, command: &mut Command) -> io::Error {
    Resource::NOFILE.set(files.soft, files.hard).err().unwrap_or_else(|| command.exec())
}

fn exec_supervised(mut arguments: impl Iterator<Item = OsString>) -> Option<ExitCode> {
    let parent: u32 = arguments.next()?.to_str()?.parse().ok()?;
    let (files, mut command) = target(arguments)?;
    for variable in ["LISTEN_PID", "WATCHDOG_PID"].into_iter().filter(|variable| names_process(variable, parent)) {
        command.env(variable, std::process::id().to_string());
    }
    // Run the program only if our parent, the sidecar, is still alive. If it was killed before it started the watchdog,
    // nothing would ever stop the program.
    if std::os::unix::process::parent_id() == parent {
        let error = cause(&exec(files, &mut command));
        let program = command.get_program();
        let message = format!("the program {program:?} cannot be run: {error}; check its format and interpreter");
        console::write(LogLevel::Error, &message);
    }
    Some(ExitCode::from(CANNOT_RUN))
}

fn exec_script(arguments: impl Iterator<Item = OsString>) -> Option<ExitCode> {
    let (files, mut command) = target(arguments)?;
    // Stdin is the error pipe. A successful exec closes this copy, which tells the agent that the program started.
    let error_pipe = io::stdin().as_fd().try_clone_to_owned();
    let error = exec(files, command.stdin(Stdio::null()));
    if let Ok(error_pipe) = error_pipe {
        // The agent may have dropped its end of the pipe.
        let _ = std::fs::File::from(error_pipe).write_all(&error.raw_os_error().unwrap_or_default().to_ne_bytes());
    }
    Some(ExitCode::FAILURE)
}
