//! Gives reqsign, which finds credentials and signs requests, this crate's bounded I/O and ring's cryptography.

use crate::client::{Client, Limits};
use crate::{Error, system};
use bytes::Bytes;
use http::{Request, Response};
use reqsign_core::crypto::CryptoProvider;
use reqsign_core::{CommandExecute, CommandOutput, Context, FileRead, HttpSend, OsEnv, Sleep};
use ring::signature::{RSA_PKCS1_SHA256, RsaKeyPair};
use ring::{digest, hmac};
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject as _;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::process::Command;

/// Limits of a request to a metadata or token service.
pub(crate) const LIMITS: Limits = Limits { timeout: Duration::from_secs(10), size: 1 << 20 };
const IMDS_TOKEN: &str = "x-aws-ec2-metadata-token";
/// Timeout of the IMDSv2 token request. It is short: with a hop limit of 1, the response never reaches a container.
const IMDS_TOKEN_TIMEOUT: Duration = Duration::from_secs(2);

/// Whether a variable of the environment is set to `true`.
pub(crate) fn is_true(name: &str) -> bool {
    system::variable(name).is_some_and(|flag| flag.eq_ignore_ascii_case("true"))
}

/// A search for credentials or metadata.
pub(crate) struct Lookup {
    pub(crate) context: Context,
    io: Arc<Io>,
}

impl Lookup {
    pub(crate) fn new(client: &Client) -> Self {
        let io = Arc::new(Io { client: client.clone(), first_failure: OnceLock::new() });
        let context =
            Context::new().with_env(OsEnv).with_crypto(Ring).with_sleep(Timer).with_file_read(Arc::clone(&io));
        Self { context: context.with_http_send(Arc::clone(&io)).with_command_execute(Arc::clone(&io)), io }
    }

    /// The value that was found, or an error that says what to do. reqsign's own messages may quote credentials.
    pub(crate) fn require<T>(
        &self,
        result: reqsign_core::Result<Option<T>>,
        what: &'static str,
        remedy: &'static str,
    ) -> Result<T, Error> {
        let kind = match result {
            Ok(Some(value)) => return Ok(value),
            Ok(None) => None,
            Err(error) => Some(error.kind().to_string()),
        };
        Err(Error::Missing { what, cause: self.io.first_failure.get().cloned().or(kind), remedy })
    }

    /// The text at a metadata service; `None` if it refuses.
    pub(crate) async fn metadata(&self, request: http::request::Builder) -> reqsign_core::Result<Option<String>> {
        let response = self.context.http_send_as_string(request.body(Bytes::new())?).await?;
        Ok(response.status().is_success().then(|| response.into_body()))
    }
}

#[derive(Debug)]
struct Io {
    client: Client,
    /// The first I/O failure, recorded because reqsign's chain of credential sources hides their errors.
    first_failure: OnceLock<String>,
}

impl Io {
    fn fail(&self, failure: String) -> reqsign_core::Error {
        reqsign_core::Error::unexpected(self.first_failure.get_or_init(|| failure))
    }
}

impl HttpSend for Io {
    async fn http_send(&self, mut request: Request<Bytes>) -> reqsign_core::Result<Response<Bytes>> {
        // reqsign does not fall back to IMDSv1 after a timeout, or for the region. To force that fallback, a failed
        // token request returns an empty token, which is removed from later requests.
        if request.uri().path().ends_with("/latest/api/token") && !is_true("AWS_EC2_METADATA_V1_DISABLED") {
            let response = self.client.send(request, Limits { timeout: IMDS_TOKEN_TIMEOUT, ..LIMITS }).await;
            return Ok(response.ok().filter(|response| response.status().is_success()).unwrap_or_default());
        }
        if request.headers().get(IMDS_TOKEN).is_some_and(http::HeaderValue::is_empty) {
            request.headers_mut().remove(IMDS_TOKEN);
        }
        let host = request.uri().host().unwrap_or_default().to_owned();
        let response = self.client.send_with_backoff(request, LIMITS, |_| false).await;
        let response = response.map_err(|error| self.fail(format!("the request to {host} failed: {error}")))?;
        if !response.status().is_success() {
            self.first_failure.get_or_init(|| format!("{host} answered {}", response.status()));
        }
        Ok(response)
    }
}

impl FileRead for Io {
    async fn file_read(&self, path: &str) -> reqsign_core::Result<Vec<u8>> {
        Ok(system::read_bounded(Path::new(path)).await?)
    }
}

impl CommandExecute for Io {
    async fn command_execute<'a>(
        &'a self,
        program: &'a str,
        args: &'a [&'a str],
    ) -> reqsign_core::Result<CommandOutput> {
        let stdout = system::output(Command::new(program).args(args)).await;
        let stdout = stdout.map_err(|error| self.fail(error.to_string()))?;
        Ok(CommandOutput { status: 0, stdout, stderr: Vec::new() })
    }
}

#[derive(Debug)]
struct Timer;

impl Sleep for Timer {
    async fn sleep(&self, duration: Duration) -> reqsign_core::Result<()> {
        tokio::time::sleep(duration).await;
        Ok(())
    }
}

#[derive(Debug)]
struct Ring;

fn array<const N: usize>(bytes: impl AsRef<[u8]>) -> reqsign_core::Result<[u8; N]> {
    bytes.as_ref().try_into().ok().ok_or_else(|| reqsign_core::Error::unexpected("a digest has the wrong length"))
}

impl CryptoProvider for Ring {
    fn sha1(&self, input: &[u8]) -> reqsign_core::Result<[u8; 20]> {
        array(digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, input))
    }

    fn sha256(&self, input: &[u8]) -> reqsign_core::Result<[u8; 32]> {
        array(digest::digest(&digest::SHA256, input))
    }

    fn hmac_sha1(&self, key: &[u8], input: &[u8]) -> reqsign_core::Result<[u8; 20]> {
        array(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, key), input))
    }

    fn hmac_sha256(&self, key: &[u8], input: &[u8]) -> reqsign_core::Result<[u8; 32]> {
        array(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), input))
    }

    fn rsa_pkcs1v15_sha256_sign(&self, pem: &[u8], message: &[u8]) -> reqsign_core::Result<Vec<u8>> {
        let unusable = || reqsign_core::Error::credential_invalid("the private key is not an RSA key in PEM");
        let key = match PrivateKeyDer::from_pem_slice(pem) {
            Ok(PrivateKeyDer::Pkcs8(der)) => RsaKeyPair::from_pkcs8(der.secret_pkcs8_der()).ok(),
            Ok(PrivateKeyDer::Pkcs1(der)) => RsaKeyPair::from_der(der.secret_pkcs1_der()).ok(),
            _ => None,
        };
        let key = key.ok_or_else(unusable)?;
        let mut signature = vec![0; key.public().modulus_len()];
        let signed = key.sign(&RSA_PKCS1_SHA256, &ring::rand::SystemRandom::new(), message, &mut signature);
        signed.ok().map(|()| signature).ok_or_else(unusable)
    }
}
