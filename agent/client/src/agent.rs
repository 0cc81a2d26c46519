//! The transport and the clock of a client.

use crate::{ClientError, Request, Response};
use lictor_base::time::Instant;
use std::time::Duration;

/// What a transport must allow each request: longer than an agent holds one while there is no leader, and than a leave.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// The HTTP API, with the client's token.
pub trait Agent {
    /// Any status is a response; the error says why there is none. Dropping the future cancels the request.
    fn send(&self, request: Request) -> impl Future<Output = Result<Response, ClientError>>;

    fn now(&self) -> Instant;

    fn sleep(&self, span: Duration) -> impl Future<Output = ()>;

    /// Rises whenever requests get another token.
    fn token_version(&self) -> u64 {
        0
    }
}

impl<A: Agent> Agent for &A {
    fn send(&self, request: Request) -> impl Future<Output = Result<Response, ClientError>> {
        A::send(self, request)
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
