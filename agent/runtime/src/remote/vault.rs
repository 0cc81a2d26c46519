//! HTTP requests to Vault. They are rare, so each reads the TLS files and connects anew.

use crate::net::lookup::lookup;
use crate::os::fs::FileError;
use crate::os::task::blocking;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{Method, Request, Response, header};
use lictor_api::ca::vault::{CaEnvironment, VaultRequest};
use lictor_base::cause::BoxError;
use lictor_cloud::client::{Client, Limits, Settings};
use lictor_config::vault::VaultServer;
use reqwest::Url;
use std::fs;
use std::path::Path;
use std::time::Duration;

/// Limits of a request to Vault. The timeout allows for the generation of an RSA key.
const LIMITS: Limits = Limits { timeout: Duration::from_secs(20), size: 1 << 20 };

#[derive(Debug)]
pub(crate) struct Process;

fn read(path: impl AsRef<Path>) -> Result<String, FileError> {
    let path = path.as_ref();
    let content = fs::metadata(path).and_then(|file| match file.is_file() && file.len() <= LIMITS.size as u64 {
        true => fs::read_to_string(path),
        false => Err(std::io::Error::other("it is no regular file of at most 1 MiB")),
    });
    content.map(|text| text + "\n").map_err(|error| FileError::new(path, error))
}

fn tls(
    VaultServer { ca_file, ca_path, cert_file, key_file, skip_verify, .. }: &VaultServer,
) -> Result<Settings, FileError> {
    let ca = match (&**ca_file, &**ca_path) {
        ("", "") => None,
        ("", dir) => {
            let files = crate::tls::files_below(dir.as_ref()).map_err(|error| FileError::new(dir, error))?;
            Some(files.into_iter().filter_map(|file| read(file).ok()).collect())
        }
        (file, _) => Some(read(file)?),
    };
    let identity = if cert_file.is_empty() { None } else { Some((read(cert_file)? + &read(key_file)?).into_bytes()) };
    Ok(Settings { ca: ca.map(String::into_bytes), identity, insecure: *skip_verify, ..Settings::default() })
}

/// Sends a request, and follows one redirect: a standby that cannot forward it redirects to the active server.
async fn exchange(server: &VaultServer, request: VaultRequest<'_>) -> Result<(u16, Bytes), BoxError> {
    let url = Url::parse(&format!("{}/v1/{}", server.address, request.path))?;
    let mut response = send(server, url.clone(), &request).await?;
    if response.status().is_redirection()
        && let Some(location) = response.headers().get(header::LOCATION)
    {
        response = send(server, redirect_target(&url, location.to_str()?)?, &request).await?;
    }
    Ok((response.status().as_u16(), response.into_body()))
}

fn redirect_target(from: &Url, location: &str) -> Result<Url, BoxError> {
    let to = from.join(location)?;
    if to.scheme() == "https" || to.scheme() == from.scheme() {
        return Ok(to);
    }
    Err(format!("it redirects to {}, which has no TLS; correct Vault's api_addr", to.origin().ascii_serialization())
        .into())
}

async fn send(server: &VaultServer, mut url: Url, request: &VaultRequest<'_>) -> Result<Response<Bytes>, BoxError> {
    let mut settings = tls(server)?;
    let mut head = Request::builder().header(header::HOST, url.authority()).header("x-vault-request", "true");
    if !server.server_name.is_empty() && url.scheme() == "https" {
        let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
        settings.resolved = Some((server.server_name.to_lowercase(), lookup(host, 0, LIMITS.timeout).await?.to_vec()));
        url.set_host(Some(&server.server_name))?;
    }

    for (name, value) in [("x-vault-token", request.token), ("x-vault-namespace", request.namespace)] {
        if !value.is_empty() {
            head = head.header(name, value.as_bytes());
        }
    }

    let (method, body) =
        request.body.as_ref().map_or((Method::GET, Bytes::new()), |body| (Method::POST, body.to_string().into()));
    Ok(Client::new(&settings)?.send(head.method(method).uri(url.as_str()).body(body)?, LIMITS).await?)
}

impl CaEnvironment for Process {
    fn send<'a>(
        &'a self,
        server: &'a VaultServer,
        request: VaultRequest<'a>,
    ) -> BoxFuture<'a, Result<(u16, Bytes), BoxError>> {
        Box::pin(exchange(server, request))
    }

    fn read_file(&self, path: &str) -> Result<String, BoxError> {
        Ok(read(path)?)
    }

    fn compute(&self, work: &mut dyn FnMut()) {
        blocking(work);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redirect_never_loses_tls() {
        let follows = |from: &str, to| redirect_target(&from.parse().unwrap(), to).is_ok();
        assert!(follows("http://a", "http://b") && follows("http://a", "https://b") && follows("https://a", "/b"));
        assert!(!follows("https://a", "http://b") && !follows("http://a", "file:///b"));
    }
}
