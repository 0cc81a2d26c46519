//! `provider=aws`: the region, the endpoint and signed requests. The searches are in [`ec2`] and [`ecs`].

mod credentials;
mod ec2;
mod ecs;
mod shared_files;

use crate::api::{self, Api};
use crate::client::{Client, ClientError, Settings};
use crate::signing::{LIMITS, Lookup, is_true};
use crate::system::{self, variable};
use crate::{Arguments, Error};
use bytes::Bytes;
use http::Request;
use reqsign_aws_v4::{Credential, IMDSv2RegionProvider, RequestSigner};
use reqsign_core::{Context, SignRequest as _};
use reqwest::Url;
use serde_json::Value;

/// The AWS partitions: the prefix of their regions' names, their domain, and their dual-stack domain.
const PARTITIONS: [(&str, &str, &str); 6] = [
    ("cn-", "amazonaws.com.cn", "api.amazonwebservices.com.cn"),
    ("eusc-", "amazonaws.eu", "api.amazonwebservices.eu"),
    ("us-iso-", "c2s.ic.gov", "api.aws.ic.gov"),
    ("us-isob-", "sc2s.sgov.gov", "api.aws.scloud"),
    ("eu-isoe-", "cloud.adc-e.uk", "api.cloud-aws.adc-e.uk"),
    ("us-isof-", "csp.hci.ic.gov", "api.aws.hci.ic.gov"),
];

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
        let mut settings = Settings::default();
        if let Some(path) = variable("AWS_CA_BUNDLE") {
            settings.ca = Some(system::read(path.as_ref()).await?);
        }
        let client = Client::new(&settings)?;
        let mut lookup = Lookup::new(&client);
        let shared_files = shared_files::install(&mut lookup.context).await;
        let region = lookup.require(region(&lookup, arguments).await, "AWS region", "add region=")?;
        if !region.chars().all(|c| c.is_ascii_alphanumeric() || c == '-') {
            return Err(Error::Argument("region must be a name such as eu-west-1"));
        }

        let credential = match credentials::explicit(&lookup.context, arguments).await {
            Ok(None) => {
                // Fail on an invalid AWS config file: it may be meant to select other credentials than the machine's.
                shared_files?;
                credentials::find(&lookup.context, &region).await
            }
            explicit => explicit,
        };
        let remedy = "attach an IAM role, or set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY";
        let credential = lookup.require(credential, "AWS credentials", remedy)?;

        let url =
            api::url(&arguments.get("endpoint").map_or_else(|| endpoint(name, &region), str::to_owned), &[], &[])?;
        Ok(Self { api, url, client, context: lookup.context, signer: RequestSigner::new(name, &region), credential })
    }

    /// Signs and sends a request, and returns the body of a successful response.
    async fn post(&self, headers: &[(&str, &str)], body: String) -> Result<Bytes, Error> {
        let request = headers
            .iter()
            .fold(Request::post(self.url.as_str()), |request, (name, value)| request.header(*name, *value));
        let request = sign(&self.context, &self.signer, &self.credential, request, body).await;
        self.api.send(&self.client, request.or(Err(ClientError::Invalid))?).await
    }
}

async fn sign(
    context: &Context,
    signer: &RequestSigner,
    credential: &Credential,
    request: http::request::Builder,
    body: String,
) -> reqsign_core::Result<Request<Bytes>> {
    let hash = reqsign_core::hash::hex_sha256(context.crypto_provider()?, body.as_bytes())?;
    // Without this header reqsign leaves the body unsigned, which only S3 accepts.
    let (mut head, body) = request.header("x-amz-content-sha256", hash).body(Bytes::from(body))?.into_parts();
    signer.sign_request(context, &mut head, Some(credential), None).await?;
    Ok(Request::from_parts(head, body))
}

async fn region(lookup: &Lookup, arguments: &Arguments) -> reqsign_core::Result<Option<String>> {
    let configured = arguments.get("region").map(str::to_owned);
    if let Some(region) = configured.or_else(|| variable("AWS_REGION")).or_else(|| variable("AWS_DEFAULT_REGION")) {
        return Ok(Some(region));
    }
    let Some(container) = variable("ECS_CONTAINER_METADATA_URI_V4") else {
        return IMDSv2RegionProvider::new().with_timeout(LIMITS.timeout).resolve_region(&lookup.context).await;
    };
    let task = lookup.metadata(Request::get(format!("{container}/task"))).await?;
    let task: Value = task.and_then(|task| serde_json::from_str(&task).ok()).unwrap_or_default();
    // arn:aws:ecs:REGION:ACCOUNT:task/…
    Ok(task["TaskARN"].as_str().and_then(|arn| arn.split(':').nth(3)).map(str::to_owned))
}

fn endpoint(service: &str, region: &str) -> String {
    let configured = variable(&format!("AWS_ENDPOINT_URL_{}", service.to_uppercase()));
    configured.or_else(|| variable("AWS_ENDPOINT_URL")).unwrap_or_else(|| {
        default_endpoint(service, region, is_true("AWS_USE_FIPS_ENDPOINT"), is_true("AWS_USE_DUALSTACK_ENDPOINT"))
    })
}

fn default_endpoint(service: &str, region: &str, fips: bool, dual_stack: bool) -> String {
    let partition = PARTITIONS.into_iter().find(|(prefix, ..)| region.starts_with(prefix));
    let (_, domain, dual_domain) = partition.unwrap_or(("", "amazonaws.com", "api.aws"));
    // In GovCloud, the default endpoints of EC2 and STS already are FIPS endpoints.
    let is_implied = region.starts_with("us-gov-") && service != "ecs" && !dual_stack;
    let suffix = if fips && !is_implied { "-fips" } else { "" };
    format!("https://{service}{suffix}.{region}.{}", if dual_stack { dual_domain } else { domain })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_follows_its_partition() {
        assert_eq!(default_endpoint("ec2", "us-east-1", true, true), "https://ec2-fips.us-east-1.api.aws");
        assert_eq!(default_endpoint("ec2", "us-gov-west-1", true, false), "https://ec2.us-gov-west-1.amazonaws.com");
        assert_eq!(default_endpoint("ecs", "us-isob-east-1", false, false), "https://ecs.us-isob-east-1.sc2s.sgov.gov");
    }
}
