//! Scripts inside containers, by Docker's API.

use super::failed;
use crate::net::docker::{Docker, DockerError, read_json};
use http::Method;
use http_body_util::BodyExt as _;
use hyper::body::{Body, Bytes};
use lictor_base::sync::lock;
use lictor_config::dial::unix_path;
use lictor_local::checks::{CapturedOutput, Outcome, Tail};
use serde_json::{Value, json};
use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard};

/// Length of the header before each part of an output: the stream, three zeros, and the length of the part.
const HEADER: usize = 8;
const UNFINISHED_MAX: usize = 1024;

/// Programs that outlived their check, oldest first: Docker does not end one when its client hangs up. The check stays
/// critical until its program has ended.
#[derive(Debug, Default)]
pub(super) struct UnfinishedPrograms(Mutex<VecDeque<Program>>);

#[derive(Debug)]
struct Program {
    /// The container in which the program runs, and the program's arguments.
    command: (String, Vec<String>),
    id: String,
}

impl UnfinishedPrograms {
    fn lock(&self) -> MutexGuard<'_, VecDeque<Program>> {
        lock(&self.0)
    }
}

/// Adds `program` to the unfinished programs if the run is cancelled before the program has ended.
struct RunGuard<'a> {
    unfinished: &'a UnfinishedPrograms,
    program: Option<Program>,
}

impl Drop for RunGuard<'_> {
    fn drop(&mut self) {
        let mut programs = self.unfinished.lock();
        programs.extend(self.program.take());
        if programs.len() > UNFINISHED_MAX {
            programs.pop_front();
        }
    }
}

/// Runs a program in a container, to its end.
pub(super) async fn run(
    unfinished: &UnfinishedPrograms,
    host: &str,
    container: &str,
    args: &[String],
    output_max: usize,
) -> Outcome {
    match exec(unfinished, host, container, args, output_max).await {
        Ok((code, output)) => Outcome::Exited { code, output },
        Err(error) => {
            let location = unix_path(host).map_or_else(|| lictor_base::redact::url(host), str::to_owned);
            failed(&format!("Docker at {location}"), "", &*error)
        }
    }
}

async fn exec(
    unfinished: &UnfinishedPrograms,
    host: &str,
    container: &str,
    args: &[String],
    output_max: usize,
) -> Result<(Option<i32>, CapturedOutput), DockerError> {
    let docker = Docker::new(host)?;
    let command = (container.to_owned(), args.to_vec());

    let earlier = unfinished.lock().iter().find(|program| program.command == command).map(|program| program.id.clone());
    if let Some(id) = earlier {
        let response = docker.send(Method::GET, &format!("/exec/{id}/json"), &Value::Null).await?;
        if response.status() != 404 && read_json(response).await?["Running"] == true {
            return Err("the program of an earlier run has timed out and still runs: end it in the container".into());
        }
        unfinished.lock().retain(|program| program.id != id);
    }

    let request = json!({"AttachStdout": true, "AttachStderr": true, "Cmd": args});
    let created = docker.send(Method::POST, &format!("/containers/{container}/exec"), &request).await?;
    let created = read_json(created).await?;
    let id = created["Id"].as_str().ok_or("the answer names no program")?;

    let mut guard = RunGuard { unfinished, program: Some(Program { command, id: id.to_owned() }) };
    let started = docker.send(Method::POST, &format!("/exec/{id}/start"), &json!({"Detach": false})).await?;
    if !started.status().is_success() {
        read_json(started).await?;
        return Err("the program was not started".into());
    }
    let output = read(reqwest::Body::from(started), output_max).await?;
    guard.program = None;

    let ended = read_json(docker.send(Method::GET, &format!("/exec/{id}/json"), &Value::Null).await?).await?;
    let code = ended["ExitCode"].as_i64().and_then(|code| i32::try_from(code).ok());
    Ok((code, output))
}

/// Reads Docker's multiplexed output, and returns its last `output_max` bytes without the frame headers.
pub(super) async fn read(
    mut body: impl Body<Data = Bytes, Error = reqwest::Error> + Unpin,
    output_max: usize,
) -> Result<CapturedOutput, DockerError> {
    let mut output = Tail::new(output_max);
    let mut header = Vec::with_capacity(HEADER);
    let mut left = 0;
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame?.into_data() else { continue };
        let mut data = &data[..];
        while !data.is_empty() {
            if left == 0 {
                let (start, rest) = data.split_at(data.len().min(HEADER - header.len()));
                header.extend_from_slice(start);
                data = rest;
                if let [_, 0, 0, 0, length @ ..] = &header[..]
                    && let Ok(length) = <[u8; 4]>::try_from(length)
                {
                    left = u32::from_be_bytes(length) as usize;
                    header.clear();
                } else if header.len() == HEADER {
                    return Err("the output is not in Docker's format".into());
                }
            } else {
                let (part, rest) = data.split_at(data.len().min(left));
                output.push(part);
                left -= part.len();
                data = rest;
            }
        }
    }
    Ok(output.finish())
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::{Request, Response};
    use http_body_util::Full;
    use hyper::body::Incoming;
    use hyper::service::service_fn;
    use hyper_util::rt::TokioIo;
    use std::task::{Context, Poll};
    use tokio::io::{AsyncRead, AsyncWrite};
    use tokio::net::UnixListener;

    /// A stand-in that has the container "web".
    async fn docker(request: Request<Incoming>) -> Result<Response<Full<Bytes>>, hyper::Error> {
        let path = request.uri().path().to_owned();
        let body = request.into_body().collect().await?.to_bytes();
        let (status, body): (u16, Bytes) = match path.as_str() {
            "/containers/web/exec" => {
                let asked: Value = serde_json::from_slice(&body).unwrap();
                assert_eq!(asked["Cmd"], json!(["check", "it"]));
                (201, r#"{"Id": "e1"}"#.into())
            }
            "/exec/e1/start" => (200, b"\x01\0\0\0\0\0\0\x04slow\x02\0\0\0\0\0\0\x05 disk"[..].into()),
            "/exec/e1/json" => (200, r#"{"ExitCode": 1, "Running": false}"#.into()),
            "/containers/stuck/exec" => (201, r#"{"Id": "e2"}"#.into()),
            "/exec/e2/start" => (500, Bytes::new()),
            "/exec/e2/json" => (200, r#"{"Running": true}"#.into()),
            _ => (404, r#"{"message": "No such container: gone"}"#.into()),
        };
        Ok(Response::builder().status(status).body(Full::new(body)).unwrap())
    }

    async fn serve<S, A>(mut accept: impl FnMut(&mut Context<'_>) -> Poll<std::io::Result<(S, A)>>)
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        while let Ok((stream, _)) = std::future::poll_fn(&mut accept).await {
            let connection = hyper::server::conn::http1::Builder::new();
            tokio::spawn(connection.serve_connection(TokioIo::new(stream), service_fn(docker)));
        }
    }

    #[tokio::test]
    async fn docker_host_may_name_a_tcp_port() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let host = format!("tcp://:{}", listener.local_addr().unwrap().port());
        tokio::spawn(serve(move |context| listener.poll_accept(context)));
        let unfinished = UnfinishedPrograms::default();
        let args = ["check".to_owned(), "it".to_owned()];
        assert!(matches!(run(&unfinished, &host, "web", &args, 100).await, Outcome::Exited { code: Some(1), .. }));
        let Outcome::Failure { cause: why, .. } = run(&unfinished, "ssh://a", "web", &args, 100).await else {
            panic!("not supported")
        };
        assert!(why.contains("DOCKER_HOST must be"), "{why}");
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_busy_docker_is_waited_for() {
        let scratch = tempfile::tempdir().unwrap();
        let path = scratch.path().join("docker.sock");
        let host = format!("unix://{}", path.display());
        let socket = tokio::net::UnixSocket::new_stream().unwrap();
        socket.bind(&path).unwrap();
        let listener = socket.listen(0).unwrap();
        // This fills the backlog.
        let _earlier = tokio::net::UnixStream::connect(&path).await.unwrap();
        let unfinished = UnfinishedPrograms::default();
        let args = ["check".to_owned(), "it".to_owned()];
        let mut check = std::pin::pin!(run(&unfinished, &host, "web", &args, 100));
        assert!(
            tokio::time::timeout(crate::net::docker::BUSY_DELAY * 3, &mut check).await.is_err(),
            "it has not failed"
        );
        tokio::spawn(serve(move |context| listener.poll_accept(context)));
        assert!(matches!(check.await, Outcome::Exited { code: Some(1), .. }));
    }

    #[tokio::test]
    async fn a_program_in_a_container_is_run_to_its_end() {
        let scratch = tempfile::tempdir().unwrap();
        let socket = scratch.path().join("docker.sock");
        let host = format!("unix://{}", socket.display());
        let listener = UnixListener::bind(&socket).unwrap();
        let server = tokio::spawn(serve(move |context| listener.poll_accept(context)));
        let unfinished = UnfinishedPrograms::default();
        let args = ["check".to_owned(), "it".to_owned()];
        let output = CapturedOutput { tail: b"slow disk".to_vec(), total: 9 };
        assert_eq!(run(&unfinished, &host, "web", &args, 100).await, Outcome::Exited { code: Some(1), output });
        let Outcome::Failure { cause: why, .. } = run(&unfinished, &host, "gone", &args, 100).await else {
            panic!("no such container")
        };
        assert!(why.ends_with(": 404 Not Found: No such container: gone"), "{why}");
        let Outcome::Failure { cause: why, .. } = run(&unfinished, &host, "a/../web", &args, 100).await else {
            panic!("not a name")
        };
        assert!(why.ends_with("name is invalid"), "{why}");
        for is_second in [false, true] {
            let Outcome::Failure { cause: why, .. } = run(&unfinished, &host, "stuck", &args, 100).await else {
                panic!("it never ends")
            };
            assert_eq!(why.contains("still runs"), is_second, "{why}");
        }
        server.abort();
        std::fs::remove_file(&socket).unwrap();
        let Outcome::Failure { cause: why, .. } = run(&unfinished, &host, "web", &args, 100).await else {
            panic!("no Docker")
        };
        assert!(why.starts_with("Docker at ") && why.ends_with(": no such file or directory"), "{why}");
    }
}
