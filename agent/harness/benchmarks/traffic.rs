//! Shared by the benchmarks: a minimal HTTP server, load from `wrk`, and the resources of a proxy's process.

use lictor_harness::cluster::Result;
use std::net::SocketAddr;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::{Child, Command};

const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nhost: web\r\n\r\n";
const RESPONSE: &[u8] = b"HTTP/1.1 200 OK\r\ndate: Thu, 01 Jan 2026 00:00:00 GMT\r\ncontent-type: text/plain\r\n\
    content-length: 13\r\n\r\nHello, world!";

/// Starts a server, and returns its count of requests. A request must arrive in one read.
pub(crate) async fn serve(address: SocketAddr, delay: Duration) -> Result<Arc<AtomicU64>> {
    let listener = TcpListener::bind(address).await?;
    let requests = Arc::new(AtomicU64::new(0));
    let counter = Arc::clone(&requests);
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let counter = Arc::clone(&counter);
            tokio::spawn(async move {
                let mut request = [0; 4096];
                while stream.read(&mut request).await? > 0 {
                    counter.fetch_add(1, Relaxed);
                    if !delay.is_zero() {
                        tokio::time::sleep(delay).await;
                    }
                    stream.write_all(RESPONSE).await?;
                }
                std::io::Result::Ok(())
            });
        }
    });
    Ok(requests)
}

/// Killed when dropped.
pub(crate) struct Process(Child);

impl Process {
    pub(crate) fn start(command: &mut Command) -> Result<Self> {
        let child = command.stdin(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true).spawn();
        Ok(Self(child.map_err(|error| format!("{:?}: {error}", command.as_std().get_program()))?))
    }

    fn proc_path(&self, name: &str) -> Result<String> {
        Ok(format!("/proc/{}/{name}", self.0.id().ok_or("the proxy has exited")?))
    }

    pub(crate) fn resident_mib(&self) -> Result<f64> {
        Ok(number_after(&std::fs::read_to_string(self.proc_path("status")?)?, "VmRSS:")? / 1024.0)
    }

    /// The time for which its threads have run.
    pub(crate) fn cpu_seconds(&self) -> Result<f64> {
        let threads = std::fs::read_dir(self.proc_path("task")?)?;
        let times = threads.flatten().flat_map(|thread| std::fs::read_to_string(thread.path().join("schedstat")));
        Ok(times.map(|text| number_after(&text, "")).sum::<Result<f64>>()? / 1e9)
    }
}

/// Requests a second, and the microseconds of CPU that these processes use for each.
pub(crate) async fn measure(address: SocketAddr, proxies: &[&Process]) -> Result<(f64, f64)> {
    measure_with(&[], address, proxies).await
}

/// As [`measure`], with further options for `wrk`.
pub(crate) async fn measure_with(options: &[&str], address: SocketAddr, proxies: &[&Process]) -> Result<(f64, f64)> {
    let cpu_seconds = || proxies.iter().map(|proxy| proxy.cpu_seconds()).sum::<Result<f64>>();
    let before = cpu_seconds()?;
    let rate = wrk(&[options, &["-t1", "-c64", "-d3s", &format!("http://{address}/")]].concat()).await?;
    Ok((rate, (cpu_seconds()? - before) * 1e6 / (rate * 3.0)))
}

/// Runs `wrk`, and returns its requests per second. Fails if any request does.
pub(crate) async fn wrk(args: &[&str]) -> Result<f64> {
    let report = run_tool("wrk", args).await?;
    if report.contains("Non-2xx") || report.contains("Socket errors") {
        return Err(report.into());
    }
    number_after(&report, "Requests/sec:")
}

/// Runs a load generator, and returns its report.
pub(crate) async fn run_tool(tool: &str, args: &[&str]) -> Result<String> {
    let output = Command::new(tool).args(args).output().await.map_err(|error| format!("{tool}: {error}"))?;
    // After an error in its script, `wrk` goes on with plain GET requests and succeeds.
    if !output.status.success() || (tool == "wrk" && !output.stderr.is_empty()) {
        let text = [output.stdout, output.stderr].concat();
        return Err(format!("{tool}: {}", String::from_utf8_lossy(&text)).into());
    }
    Ok(String::from_utf8(output.stdout)?)
}

pub(crate) fn number_after(text: &str, label: &str) -> Result<f64> {
    let number = text.split_once(label).and_then(|(_, rest)| rest.split_whitespace().next());
    Ok(number.ok_or_else(|| format!("no {label} in {text}"))?.parse()?)
}

/// Sends one request on a new connection, and returns the connection.
pub(crate) async fn exchange(address: SocketAddr) -> Result<TcpStream> {
    let mut stream = TcpStream::connect(address).await?;
    request(&mut stream).await?;
    Ok(stream)
}

pub(crate) async fn request(stream: &mut TcpStream) -> std::io::Result<()> {
    let mut response = [0; 512];
    stream.write_all(REQUEST).await?;
    let length = stream.read(&mut response).await?;
    if !response.starts_with(b"HTTP/1.1 200") {
        return Err(std::io::Error::other(String::from_utf8_lossy(&response[..length])));
    }
    Ok(())
}

pub(crate) fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}
