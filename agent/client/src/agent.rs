//! The transport and the clock of a client.

use crate::{ClientError, Request, Response};
use futures_util::future::select;
use lictor_base::time::Instant;
use std::pin::pin;
use std::time::Duration;

/// What a transport must allow each request: longer than an agent holds one while there is no leader, and than a leave.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// The HTTP API, with the client's token.
pub trait Agent {
    /// Any status is a response; the error says why there is none. Dropping the future cancels the request.
    fn send(&self, request: Request) -> impl Future<Output = Result<Response, ClientError>>;

    /// As [`Self::send`], for a request that may arrive twice. A 404 on a new connection may come from another agent,
    /// so all other requests then move to new connections too.
    fn send_on_new_connection(&self, request: Request) -> impl Future<Output = Result<Response, ClientError>> {
        self.send(request)
    }

    fn now(&self) -> Instant;

    fn sleep(&self, span: Duration) -> impl Future<Output = ()>;

    /// Rises whenever requests get another token.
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

/// The output that is ready first, with a preference for `first`.
pub async fn race<T>(first: impl Future<Output = T>, second: impl Future<Output = T>) -> T {
    select(pin!(first), pin!(second)).await.factor_first().0
}
