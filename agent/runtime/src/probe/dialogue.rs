//! TCP checks: a connection, and perhaps a greeting or the first exchange with a database.

use super::{Execution, failed};
use crate::os::clock;
use crate::tls::Stream;
use lictor_base::time::Instant;
use lictor_local::checks::protocol::{Database, Progress, RESPONSE_MAX, quote};
use lictor_local::checks::{Outcome, TlsOptions};
use std::io;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// Maximum number of reads, since the whole response is parsed again after each.
const READS_MAX: usize = 256;
/// Maximum size of a greeting, in bytes.
const GREETING_MAX: usize = 4096;

impl Execution<'_> {
    pub(super) async fn check_tcp(&self, address: &str, tls: Option<TlsOptions>, timeout: Duration) -> Outcome {
        // Before the probe's own timeout, which would blame the connection.
        let deadline = clock::now() + (timeout - timeout / 20);
        let failure = |cause: String| Outcome::Failed(format!("TCP check {address}: {cause}"));
        let dialogue = async {
            let Some(database) = Database::parse(address).map_err(|invalid| Outcome::Failed(invalid.to_string()))?
            else {
                let stream = self.dial(address, tls.as_ref(), &[], timeout / 2).await?;
                return self.expect_greeting(stream, deadline).await.map_err(failure);
            };
            let stream = self.dial(database.address(), None, &[], timeout / 2).await?;
            let stream = Box::pin(self.send(stream, &database, tls))
                .await
                .map_err(|error| failed(&format!("TCP check {address}"), "", &error))?;
            let verdict = receive(stream, RESPONSE_MAX, deadline, |response| database.judge(response)).await;
            verdict.unwrap_or_else(|(end, _)| Err(format!("connected, but {end}"))).map_err(failure)
        };
        dialogue.await.err().unwrap_or(Outcome::Connected)
    }

    async fn expect_greeting(&self, stream: Box<dyn Stream>, deadline: Instant) -> Result<(), String> {
        let Some(pattern) = &self.pattern else { return Ok(()) };
        let verdict =
            receive(stream, GREETING_MAX, deadline, |greeting| pattern.matches(greeting).then_some(Ok(()))).await;
        verdict.unwrap_or_else(|(_, greeting)| {
            let greeting = if self.monitor.is_some() { String::new() } else { format!(" {}", quote(&greeting)) };
            Err(format!("the greeting{greeting} does not match expect {:?}", pattern.as_str()))
        })
    }

    async fn send(
        &self,
        mut stream: Box<dyn Stream>,
        database: &Database,
        tls: Option<TlsOptions>,
    ) -> io::Result<Box<dyn Stream>> {
        if let Some(tls) = tls {
            if let Some(request) = database.tls_request() {
                stream.write_all(request).await?;
                if stream.read_u8().await? != b'S' {
                    return Err(io::Error::other("the server does not offer TLS"));
                }
            }
            let host = database.address().rsplit_once(':').map_or("", |(host, _)| host);
            stream = Box::new(self.start_tls(stream, host, &tls, self.tls_config(&tls, &[]).into()).await?);
        }
        stream.write_all(database.request()).await?;
        stream.flush().await?;
        Ok(stream)
    }
}

/// Reads until `judge` decides. The error says why it could not, and has what was read.
async fn receive(
    stream: Box<dyn Stream>,
    size_max: usize,
    deadline: Instant,
    judge: impl Fn(&[u8]) -> Progress,
) -> Result<Result<(), String>, (&'static str, Vec<u8>)> {
    let mut stream = stream.take(size_max as u64);
    let mut response = Vec::with_capacity(1024);
    for _ in 0..READS_MAX {
        match tokio::time::timeout(deadline.since(clock::now()), stream.read_buf(&mut response)).await {
            Ok(Ok(1..)) => {}
            Ok(_) => break,
            Err(_) => return Err(("the response timed out", response)),
        }
        if let Some(result) = judge(&response) {
            return Ok(result);
        }
    }
    Err(("there was no complete response; the port may need TLS or a client certificate", response))
}
