//! Tells a client, the log and the operator that a limit on connections is reached.

use crate::driver::dispatch::Dispatcher;
use crate::limits::connections::LimitError;
use crate::net::linger::{self, DISCARD_TIME};
use crate::os::throttle::throttled;
use crate::os::{clock, task};
use crate::tls::Tls;
use lictor_api::conditions::Source;
use lictor_catalog::model::{Condition, ConditionKind};
use std::net::IpAddr;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;

/// Maximum number of connections that are being refused with a response. Further ones are closed at once.
const REFUSALS_MAX: usize = 64;

/// The body of the 429 response.
pub(super) fn text(error: LimitError) -> String {
    format!("Your IP has {error}")
}

pub(super) fn report(dispatcher: &Dispatcher, client: IpAddr, error: LimitError) {
    throttled!(warn, "refused a connection: {client} has {error}");
    let condition = || Condition::new(ConditionKind::ConnectionLimit, format!("{client} has {error}"));
    dispatcher.state.conditions().note_event(Source::Connections, condition, clock::now());
}

/// Refuses a connection for which no slot is free. The client gets little time, since it may be flooding the agent.
pub(super) fn close(mut stream: TcpStream, tls: Option<Arc<Tls>>) {
    static REFUSALS: Semaphore = Semaphore::const_new(REFUSALS_MAX);
    let Ok(permit) = REFUSALS.try_acquire() else { return };
    task::spawn(tokio::time::timeout(DISCARD_TIME, async move {
        let _permit = permit;
        if let Some(tls) = tls {
            let mut secured = tls.accept(stream, DISCARD_TIME).await?;
            if secured.get_ref().1.alpn_protocol() != Some(b"h2") {
                respond(&mut secured).await.ok()?;
            }
            secured.shutdown().await.ok()?;
            stream = secured.into_inner().0;
        } else {
            respond(&mut stream).await.ok()?;
        }
        linger::close(stream).await;
        Some(())
    }));
}

async fn respond(stream: &mut (impl AsyncRead + AsyncWrite + Unpin)) -> std::io::Result<()> {
    // Wait for the request to begin: clients treat an earlier response as a broken connection.
    let _ = tokio::time::timeout(DISCARD_TIME / 2, stream.read_u8()).await;
    let body = text(LimitError::Connections);
    let head = "HTTP/1.1 429 Too Many Requests\r\nConnection: close\r\nContent-Type: text/plain";
    stream.write_all(format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).as_bytes()).await
}
