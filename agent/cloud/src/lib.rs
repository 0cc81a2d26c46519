//! Cloud auto-join: asks AWS, Kubernetes or Google Compute Engine for the addresses of a cluster's members.
//!
//! [`discover`] takes an entry of `retry_join`, such as `provider=aws tag_key=role tag_value=server`. It parses the
//! arguments, finds credentials where the provider's own tools look for them, and lists the matching machines.
//! Nothing is cached between calls, so a retry sees new credentials. Time, pages and sizes are bounded, and an [`Error`]
//! never quotes a credential or a response.
//!
//! [`k8s::Cluster`] lists and watches objects for the catalog sync.
//!
//! All requests go through [`client::Client`], which logins also use to reach their identity providers. The process
//! must have installed a default rustls provider.

mod api;
mod arguments;
#[cfg(feature = "providers")]
mod aws;
pub mod client;
mod error;
#[cfg(feature = "providers")]
mod gce;
pub mod k8s;
#[cfg(feature = "providers")]
mod signing;
mod system;

pub use arguments::SyntaxError;
pub use error::Error;

use arguments::Arguments;
use futures_util::future::BoxFuture;
use std::time::Duration;

/// Maximum duration of one discovery, with its credentials and all pages.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The members that an entry of `retry_join` selects, as `ip` or `ip:port`. Never empty.
///
/// # Errors
/// [`Error`], also if nothing matches.
pub fn discover(entry: &str) -> BoxFuture<'_, Result<Vec<String>, Error>> {
    // An `async fn` would be compiled again, with all providers, in each crate that awaits it.
    Box::pin(search(entry))
}

async fn search(entry: &str) -> Result<Vec<String>, Error> {
    let arguments = Arguments::parse(entry)?;
    let request = async {
        match arguments.get("provider") {
            #[cfg(feature = "providers")]
            Some("aws") => aws::discover(&arguments).await,
            #[cfg(feature = "providers")]
            Some("gce") => gce::discover(&arguments).await,
            Some("k8s") => k8s::pods::discover(&arguments).await,
            #[cfg(not(feature = "providers"))]
            Some("aws" | "gce") => {
                Err(Error::Argument("this build has no auto-join for AWS and GCE: build without --no-default-features"))
            }
            _ => Err(Error::Argument("provider must be aws, gce, k8s or mdns")),
        }
    };
    let addresses: Vec<String> = tokio::time::timeout(TIMEOUT, request).await.or(Err(Error::Timeout(TIMEOUT)))??;
    if addresses.is_empty() { Err(Error::NoMatch) } else { Ok(addresses) }
}
