//! TCP checks: a connection, and perhaps a greeting or a dialogue with a database.

use super::{Execution, failed};
use crate::os::clock;
use crate::tls::Stream;
use lictor_base::time::Instant;
use lictor_catalog::health::Contact;
use lictor_local::checks::database::{Database, DatabaseError, Login};
use lictor_local::checks::protocol::{RESPONSE_MAX, quote};
use lictor_local::checks::{Outcome, TlsOptions};
use std::io;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

/// Maximum number of reads, since the whole response is parsed again after each.
const READS_MAX: usize = 256;
/// Maximum size of a greeting, in bytes.
const GREETING_MAX: usize = 4096;
/// Maximum time for a database to close its end.
const CLOSE_TIME: Duration = Duration::from_millis(100);

/// The outcome of a dialogue that passes, or else the cause of its failure.
pub(super) type DialogueResult = Result<Outcome, (String, Contact)>;

impl Execution<'_> {
    pub(super) async fn check_tcp(&self, address: &str, tls: Option<TlsOptions>, limit: Duration) -> Outcome {
        // End just before the probe's own timeout, whose message would say that connecting has failed.
        let deadline = clock::now() + (limit - limit / 20);
        let dialogue = async {
            let Some(database) = Database::parse(address).map_err(|invalid| Outcome::Failed(invalid.to_string()))?
            else {
                let stream = self.dial(address, tls.as_ref(), &[], limit / 2).await?;
                return Ok(self.expect_greeting(stream, deadline).await?.map(|()| Outcome::Connected));
            };
            let database = self.with_login(database, tls.as_ref());
            if database.is_mysql() {
                return Box::pin(self.check_mysql(database, limit, deadline)).await;
            }

            let stream = match self.dial(database.address(), None, &[], limit / 2).await {
                Err(Outcome::Failure { cause, contact }) => return Ok(Err((cause, contact))),
                result => result?,
            };
            let stream = Box::pin(self.secure(stream, &database, tls))
                .await
                .map_err(|error| failed(&format!("TCP check {address}"), "", &error))?;
            Ok(converse(Response::new(stream, RESPONSE_MAX, deadline), &database, limit).await.0)
        };

        match dialogue.await {
            // The servers recognize the check of a database by the URL in its output.
            Ok(Err((cause, contact))) => Outcome::Failure { cause: format!("TCP check {address}: {cause}"), contact },
            Ok(Ok(outcome)) | Err(outcome) => outcome,
        }
    }

    /// Reads the server's greeting until it matches `expect`. The inner error describes a greeting that does not.
    async fn expect_greeting(
        &self,
        stream: Box<dyn Stream>,
        deadline: Instant,
    ) -> Result<Result<(), (String, Contact)>, Outcome> {
        let Some(matcher) = &self.matcher else { return Ok(Ok(())) };
        let mut greeting = Response::new(stream, GREETING_MAX, deadline);
        while greeting.read_more().await.is_ok() {
            if matcher.matches(greeting.bytes.clone(), deadline).await? {
                return Ok(Ok(()));
            }
        }
        let contact = greeting.contact();
        let greeting = if self.monitor.is_some() { String::new() } else { format!(" {}", quote(&greeting.bytes)) };
        Ok(Err((format!("the greeting{greeting} does not match expect {:?}", matcher.as_str()), contact)))
    }

    /// Adds the password of the check, or the login that a monitor has for this server.
    fn with_login(&self, mut database: Database, tls: Option<&TlsOptions>) -> Database {
        // Monitors do not log in as the URL's user: one failed login from each of them could lock that account.
        if self.monitor.is_some() {
            database.use_own_user();
        }

        // Check definitions come from others, and must not weaken the TLS that protects a monitor's password.
        let is_verified = tls.is_some_and(|tls| *tls == TlsOptions::default());
        let of_monitor = self.monitor.into_iter().flat_map(|monitor| monitor.logins());
        for login in of_monitor.filter(|login| is_verified || !login.needs_tls()).chain(&self.login) {
            database.use_login(login);
        }
        database
    }

    async fn secure(
        &self,
        mut stream: Box<dyn Stream>,
        database: &Database,
        tls: Option<TlsOptions>,
    ) -> io::Result<Box<dyn Stream>> {
        let Some(tls) = tls else { return Ok(stream) };
        if let Some(request) = database.tls_request() {
            stream.write_all(request).await?;
            if stream.read_u8().await? != b'S' {
                return Err(io::Error::other("the server does not offer TLS"));
            }
        }
        let host = database.address().rsplit_once(':').map_or("", |(host, _)| host);
        Ok(Box::new(self.start_tls(stream, host, &tls, self.tls_config(&tls, &[]).into()).await?))
    }
}

/// Runs the database's protocol until the deadline, or for at most `query_time` after MySQL has accepted the login.
pub(super) async fn converse(
    mut response: Response,
    database: &Database,
    query_time: Duration,
) -> (DialogueResult, Login) {
    let mut sent = 0;
    let mut has_other_role = false;
    let (result, login) = loop {
        let exchange = database.exchange(&response.bytes);
        response.send(exchange.requests.get(sent..).unwrap_or_default()).await;
        sent = exchange.requests.len();

        let success = database.success(&exchange);
        if let Some(result) = exchange.result {
            has_other_role = matches!(result, Err(DatabaseError::OtherRole { .. }));
            break (result.map(|()| success).map_err(|error| error.to_string()), exchange.login);
        }
        if exchange.login == Login::Accepted {
            response.deadline = response.deadline.min(clock::now() + query_time);
        }
        match response.read_more().await {
            Ok(()) => {}
            Err(End::Closed) if exchange.passes_if_closed => break (Ok(success), exchange.login),
            Err(end) => break (Err(end.to_string()), exchange.login),
        }
    };

    // Report the wrong role as a closed port, so that a replica is not retained to meet a service's minimum.
    let contact = if has_other_role { Contact::Closed } else { response.contact() };
    response.close().await;
    (result.map_err(|cause| (cause, contact)), login)
}

/// Why a response does not continue.
#[derive(Debug, thiserror::Error)]
pub(super) enum End {
    #[error("connected, but the response timed out")]
    TimedOut,
    #[error("connected, but there was no complete response; the port may need TLS or a client certificate")]
    Closed,
}

/// A connection, with all that it has received.
pub(super) struct Response {
    stream: tokio::io::Take<Box<dyn Stream>>,
    pub(super) bytes: Vec<u8>,
    reads: usize,
    pub(super) deadline: Instant,
}

impl Response {
    pub(super) fn new(stream: Box<dyn Stream>, size_max: usize, deadline: Instant) -> Self {
        Self { stream: stream.take(size_max as u64), bytes: Vec::with_capacity(1024), reads: 0, deadline }
    }

    pub(super) fn contact(&self) -> Contact {
        if self.bytes.is_empty() { Contact::Silent } else { Contact::Responds }
    }

    pub(super) async fn read_more(&mut self) -> Result<(), End> {
        self.reads += 1;
        match timeout(self.deadline.since(clock::now()), self.stream.read_buf(&mut self.bytes)).await {
            Ok(Ok(1..)) if self.reads <= READS_MAX => Ok(()),
            Ok(_) => Err(End::Closed),
            Err(_) => Err(End::TimedOut),
        }
    }

    /// Sends bytes, and ignores errors: a server that has closed may have sent its reason, which the next read returns.
    async fn send(&mut self, bytes: &[u8]) {
        let stream = self.stream.get_mut();
        if stream.write_all(bytes).await.is_ok() {
            let _read_fails_too = stream.flush().await;
        }
    }

    /// Ends TLS, and reads what is left. Otherwise the server would see a reset, and log it.
    async fn close(mut self) {
        let limit = CLOSE_TIME.min(self.deadline.since(clock::now()));
        let close = async {
            self.stream.get_mut().shutdown().await?;
            tokio::io::copy(&mut self.stream, &mut tokio::io::sink()).await
        };
        let _result_stands = timeout(limit, close).await;
    }
}
