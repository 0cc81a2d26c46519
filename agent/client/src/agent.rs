//! The transport and the clock of a client.

use crate::{ClientError, Request, Response};
use futures_util::future::select;
use lictor_base::time::Instant;
use std::pin::pin;
use std::time::Duration;

/// The timeout that a transport must give each request. It exceeds an agent's wait for a leader, and a graceful leave.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// A transport to an agent's HTTP API that adds the client's token, together with a clock.
pub trait Agent {
    /// Sends a request. Any status is `Ok`; an error means no response. Dropping the future cancels the request.
    fn send(&self, request: Request) -> impl Future<Output = Result<Response, ClientError>>;

    /// Like [`Self::send`], but on a new connection, and the request may arrive twice. After a 404, which may mean that
    /// another agent now has the address, all other requests move to new connections too.
    fn send_on_new_connection(&self, request: Request) -> impl Future<Output = Result<Response, ClientError>> {
        self.send(request)
    }

    fn now(&self) -> Instant;

    fn sleep(&self, span: Duration) -> impl Future<Output = ()>;

    /// A counter that increases whenever the client's token changes.
    fn token_version(&self) -> u64 {
        0
    }
}

/// A transport for responses that are too large for memory or [`TIMEOUT`].
pub trait Download: Agent {
    /// Passes the body to `write` in chunks, and returns the response without it. Any status other than 200 is an error.
    fn download<E: From<ClientError>>(
        &self,
        request: Request,
        write: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> impl Future<Output = Result<Response, E>>;
}

impl<A: Agent> Agent for &A {
    fn send(&self, request: Request) -> impl Future<Output = Result<Response, ClientError>> {
        A::send(self, request)
    }

    fn send_on_new_connection(&self, request: Request) -> impl Future<Output = Result<Response, ClientError>> {
        A::send_on_new_connection(self, request)
    }

    fn now(&self) -> Instant {
        A::now(self)
    }

    fn sleep(&self, span: Duration) -> impl Future<Output = ()> {
        A::sleep(self, span)
    }

    fn token_version(&self) -> u64 {
        A::token_version(self)
    }
}

/// Runs both futures, and returns the output of the one that finishes first. `first` wins a tie.
pub async fn race<T>(first: impl Future<Output = T>, second: impl Future<Output = T>) -> T {
    select(pin!(first), pin!(second)).await.factor_first().0
}
