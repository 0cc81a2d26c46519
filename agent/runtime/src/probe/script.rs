//! Script checks: a program in its own process group. After a program that ends in time, processes it started may go
//! on. One that times out is killed with its whole group.

use super::failed;
use crate::os::exec::ExecErrorPipe;
use crate::os::group::Group;
use crate::os::open_files::OpenFiles;
use crate::os::process::{OutputPipe, output_pipe};
use lictor_local::checks::{CapturedOutput, Outcome, Tail};
use std::process::Stdio;
use std::time::Duration;
use tokio::io::AsyncReadExt as _;
use tokio::sync::oneshot;
use tokio::time::timeout;

/// How long output is still read after the program has ended, when a process it started keeps the pipe open.
const GRACE: Duration = Duration::from_secs(1);

/// Runs a program until it ends or times out.
pub(super) async fn run(
    args: &[String],
    limit: Duration,
    output_max: usize,
    stopped: oneshot::Receiver<()>,
    original_limits: Option<OpenFiles>,
) -> Outcome {
    let Some((program, rest)) = args.split_first() else { return Outcome::Failed("no program is named".to_owned()) };
    let not_started = |error: std::io::Error| failed(&format!("fork/exec {program}"), "", &error);
    let (group, output, error_pipe) = match spawn(program, rest, original_limits).await {
        Ok(started) => started,
        Err(error) => return not_started(error),
    };
    let outcome = supervise(group, output, limit, output_max, stopped).await;
    // The helper that execs the program exits if it cannot, and leaves the reason in the pipe.
    if matches!(outcome, Outcome::Exited { .. })
        && let Some(error) = error_pipe.and_then(ExecErrorPipe::read)
    {
        return not_started(error);
    }
    outcome
}

type Started = (Group, OutputPipe, Option<ExecErrorPipe>);

/// Starts a program with its output and its errors in one pipe, in the order in which it writes them.
async fn spawn(program: &str, args: &[String], original_limits: Option<OpenFiles>) -> std::io::Result<Started> {
    let (command, error_pipe) = match original_limits {
        Some(original_limits) => {
            original_limits.start(program, args).map(|(command, error_pipe)| (command, Some(error_pipe)))?
        }
        None => {
            let mut command = std::process::Command::new(program);
            command.args(args).stdin(Stdio::null());
            (command, None)
        }
    };
    let (reader, writer) = output_pipe().await?;
    let mut command = tokio::process::Command::from(command);
    command.stdout(writer.try_clone()?).stderr(writer);
    Ok((Group::spawn(command)?, reader, error_pipe))
}

/// How a program ended.
enum End {
    Exited(Option<i32>),
    TimedOut,
    Stopped,
}

async fn supervise(
    mut group: Group,
    mut output: OutputPipe,
    limit: Duration,
    output_max: usize,
    mut stopped: oneshot::Receiver<()>,
) -> Outcome {
    let mut tail = Tail::new(output_max);
    let mut buffer = vec![0; 8192];
    let deadline = tokio::time::sleep(limit);
    tokio::pin!(deadline);
    let mut open = true;
    let mut stoppable = true;
    let end = loop {
        tokio::select! {
            read = output.read(&mut buffer), if open => match read {
                Ok(0) | Err(_) => open = false,
                Ok(size) => tail.push(&buffer[..size]),
            },
            status = group.leader.wait() => break End::Exited(status.ok().and_then(|status| status.code())),
            () = &mut deadline => break End::TimedOut,
            call = &mut stopped, if stoppable => match call {
                Ok(()) => break End::Stopped,
                Err(_) => stoppable = false,
            },
        }
    };

    let exited = matches!(end, End::Exited(_));
    if exited {
        group.release()
    } else {
        group.kill()
    }

    let rest = async {
        if !exited {
            let _reaped = group.leader.wait().await;
        }
        while let Ok(size @ 1..) = output.read(&mut buffer).await {
            tail.push(&buffer[..size]);
        }
    };
    let _complete = timeout(GRACE, rest).await;

    let output: CapturedOutput = tail.finish();
    match end {
        End::Exited(code) => Outcome::Exited { code, output },
        End::TimedOut => Outcome::TimedOut { output },
        End::Stopped => Outcome::Stopped,
    }
}
