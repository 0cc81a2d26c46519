//! `provider=aws`: the region, the credentials and signed requests. The searches are in [`ec2`] and [`ecs`].

mod ec2;
mod ecs;

use crate::api::{self, Api};
use crate::client::{Client, ClientError, Settings};
use crate::signing::Lookup;
use crate::system::variable;
use crate::{Arguments, Error};
use bytes::Bytes;
use http::Request;
use reqsign_aws_v4::{Credential, DefaultCredentialProvider, IMDSv2RegionProvider, RequestSigner};
use reqsign_core::{Context, ProvideCredential as _, SignRequest as _};
use reqwest::Url;
use serde_json::Value;

/// The tag that members carry.
#[derive(Clone, Copy)]
struct Tag<'a> {
    key: &'a str,
    value: &'a str,
}

pub(crate) async fn discover(arguments: &Arguments) -> Result<Vec<String>, Error> {
    let key = arguments.get("tag_key").ok_or(Error::Argument("tag_key is missing"))?;
    let tag = Tag { key, value: arguments.get("tag_value").unwrap_or_default() };
    // As in go-discover, an unknown service or address type means the default.
    if arguments.get("service") == Some("ecs") {
        ecs::addresses(&Service::new("ecs", ecs::API, arguments).await?, tag, arguments).await
    } else {
        ec2::addresses(&Service::new("ec2", ec2::API, arguments).await?, tag, arguments.get("addr_type")).await
    }
}

/// One service in one region.
struct Service {
    api: Api,
    url: Url,
    client: Client,
    context: Context,
    signer: RequestSigner,
    credential: Credential,
}

impl Service {
    async fn new(name: &str, api: Api, arguments: &Arguments) -> Result<Self, Error> {
        let client = Client::new(&Settings::default())?;
        let lookup = Lookup::new(&client);
        let region = lookup.require(region(&lookup, arguments).await, "AWS region", "add region=")?;
        if !region.chars().all(|c| c.is_ascii_alphanumeric() || c == '-') {
            return Err(Error::Argument("region must be a name such as eu-west-1"));
        }
        let remedy = "attach an IAM role, or set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY";
        let credential = lookup.require(credential(&lookup, arguments).await, "AWS credentials", remedy)?;
        let url = api::url(&endpoint(name, &region, arguments), &[], &[])?;
        Ok(Self { api, url, client, context: lookup.context, signer: RequestSigner::new(name, &region), credential })
    }

    /// Signs and sends a request, and returns the body of a successful response.
    async fn post(&self, headers: &[(&str, &str)], body: String) -> Result<Bytes, Error> {
        let hash =
            self.context.crypto_provider().and_then(|ring| reqsign_core::hash::hex_sha256(ring, body.as_bytes()));
        // Without this header reqsign leaves the body unsigned, which only S3 accepts.
        let request =
            Request::post(self.url.as_str()).header("x-amz-content-sha256", hash.or(Err(ClientError::Invalid))?);
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        let (mut head, body) = request.body(Bytes::from(body)).or(Err(ClientError::Invalid))?.into_parts();
        let signed = self.signer.sign_request(&self.context, &mut head, Some(&self.credential), None).await;
        signed.or(Err(ClientError::Invalid))?;
        self.api.send(&self.client, Request::from_parts(head, body)).await
    }
}

async fn region(lookup: &Lookup, arguments: &Arguments) -> reqsign_core::Result<Option<String>> {
    let configured = arguments.get("region").map(str::to_owned);
    if let Some(region) = configured.or_else(|| variable("AWS_REGION")).or_else(|| variable("AWS_DEFAULT_REGION")) {
        return Ok(Some(region));
    }
    let Some(container) = variable("ECS_CONTAINER_METADATA_URI_V4") else {
        return IMDSv2RegionProvider::new().resolve_region(&lookup.context).await;
    };
    let task = lookup.metadata(Request::get(format!("{container}/task"))).await?;
    let task: Value = task.and_then(|task| serde_json::from_str(&task).ok()).unwrap_or_default();
    // arn:aws:ecs:REGION:ACCOUNT:task/…
    Ok(task["TaskARN"].as_str().and_then(|arn| arn.split(':').nth(3)).map(str::to_owned))
}

async fn credential(lookup: &Lookup, arguments: &Arguments) -> reqsign_core::Result<Option<Credential>> {
    let text = |key| arguments.get(key).map(str::to_owned);
    match (text("access_key_id"), text("secret_access_key")) {
        (Some(access_key_id), Some(secret_access_key)) => Ok(Some(Credential {
            access_key_id,
            secret_access_key,
            session_token: text("session_token"),
            expires_in: None,
        })),
        _ => DefaultCredentialProvider::new().provide_credential(&lookup.context).await,
    }
}

fn endpoint(service: &str, region: &str, arguments: &Arguments) -> String {
    let configured = arguments.get("endpoint").map(str::to_owned);
    let configured = configured.or_else(|| variable(&format!("AWS_ENDPOINT_URL_{}", service.to_uppercase())));
    configured.or_else(|| variable("AWS_ENDPOINT_URL")).unwrap_or_else(|| {
        let dual_stack = variable("AWS_USE_DUALSTACK_ENDPOINT").is_some_and(|flag| flag.eq_ignore_ascii_case("true"));
        let domain = match (region.starts_with("cn-"), dual_stack) {
            (false, false) => "amazonaws.com",
            (false, true) => "api.aws",
            (true, false) => "amazonaws.com.cn",
            (true, true) => "api.amazonwebservices.com.cn",
        };
        format!("{service}.{region}.{domain}")
    })
}
