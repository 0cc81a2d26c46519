//! The tokens of the proxies that may read all services and nodes, as service identities may.
//!
//! They all get the same chains and instances, so one watch with any of their tokens serves them. Otherwise, twenty
//! transparent proxies in a mesh of 500 services would need more requests than a connection to a server carries.

use lictor_api::acl::Caller;
use lictor_base::sync::lock;
use lictor_catalog::acl;
use lictor_catalog::model::Secret;
use lictor_client::{ClientError, Response};
use lictor_mesh::Resource;
use std::sync::Mutex;

/// How many tokens one request tries. The watch then continues with the others after its backoff.
const ATTEMPTS_MAX: usize = 3;

/// The tokens that shared watches may use, each with the ID of its xDS stream. Requests use the first one.
#[derive(Default)]
pub(super) struct TokenPool(Mutex<Vec<(u64, Secret)>>);

impl TokenPool {
    pub(super) fn accepts(caller: &Caller) -> bool {
        caller.hears_of_filters()
            && caller.may.reads_all(acl::Resource::Service)
            && caller.may.reads_all(acl::Resource::Node)
    }

    /// Whether a shared watch may read `resource`. Not instances in other datacenters, where permissions may differ.
    pub(super) const fn serves(resource: &Resource) -> bool {
        matches!(resource, Resource::Chain { .. } | Resource::Instances { connect: true, datacenter: None, .. })
    }

    pub(super) fn token_of(&self, stream: u64) -> Option<Secret> {
        lock(&self.0).iter().find(|(id, _)| *id == stream).map(|(_, token)| token.clone())
    }

    pub(super) fn set(&self, stream: u64, token: Option<Secret>) {
        let mut tokens = lock(&self.0);
        tokens.retain(|(id, _)| *id != stream);
        tokens.extend(token.map(|token| (stream, token)));
    }

    /// Sends a request with the first token that gets a complete response. A token can lose permissions before its
    /// stream notices, and its refused or filtered responses must not reach the other proxies.
    pub(super) async fn send<F: Future<Output = Response>>(
        &self,
        send: impl Fn(Secret) -> F,
    ) -> Result<Response, ClientError> {
        for _ in 0..ATTEMPTS_MAX {
            let Some((stream, token)) = lock(&self.0).first().cloned() else { break };
            let response = send(token).await;
            if response.status != 403 && !response.is_filtered() {
                return Ok(response);
            }
            lock(&self.0).sort_by_key(|(id, _)| *id == stream);
        }
        Err(ClientError::Unavailable("the proxies' tokens are refused, or have lost permissions".to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_token_that_has_lost_permissions_serves_no_proxy() {
        let pool = TokenPool::default();
        for (stream, token) in (0..).zip(["deleted", "narrowed", "valid"]) {
            pool.set(stream, Some(token.to_owned().into()));
        }
        let respond = |token: Secret| async move {
            let status = if token.reveal() == "deleted" { 403 } else { 200 };
            Response::new(status, http::HeaderMap::new(), format!("{:?}", token.reveal()))
                .with_header("x-consul-results-filtered-by-acls", &(token.reveal() == "narrowed").to_string())
        };
        assert_eq!(pool.send(respond).await.unwrap().json::<String>().unwrap(), "valid");
        pool.set(2, None);
        assert!(pool.send(respond).await.is_err());
    }
}
