//! Finds AWS credentials. Roles are assumed here, since reqsign's support for them lacks `credential_source`, web
//! identities, and the region and endpoint of STS.

use crate::Arguments;
use crate::signing::is_true;
use http::Request;
use reqsign_aws_v4::{
    AssumeRoleWithWebIdentityCredentialProvider as WebIdentity, Credential, DefaultCredentialProvider,
    ECSCredentialProvider, EnvCredentialProvider, IMDSv2CredentialProvider, Profile, ProfileCredentialProvider,
    RequestSigner, SharedConfig,
};
use reqsign_core::{Context, Error, ProvideCredential as _};
use serde::Deserialize;

/// Maximum length of a chain of assumed roles, which may be a cycle.
const ROLES_MAX: usize = 8;

type CredentialResult = reqsign_core::Result<Option<Credential>>;

/// The keys in the arguments or in the environment, which come before all other sources.
pub(super) async fn explicit(context: &Context, arguments: &Arguments) -> CredentialResult {
    let text = |key| arguments.get(key).map(str::to_owned);
    if let Some((access_key_id, secret_access_key)) = text("access_key_id").zip(text("secret_access_key")) {
        return Ok(Some(Credential {
            access_key_id,
            secret_access_key,
            session_token: text("session_token"),
            expires_in: None,
        }));
    }
    EnvCredentialProvider::new().provide_credential(context).await
}

pub(super) async fn find(context: &Context, region: &str) -> CredentialResult {
    let sts = Sts { context, region };
    let profile = SharedConfig::new().load(context).await?;
    if profile.get("role_arn").is_some() {
        return sts.of_profile(&profile, ROLES_MAX).await;
    }
    DefaultCredentialProvider::builder().web_identity(sts.web_identity()).build().provide_credential(context).await
}

struct Sts<'a> {
    context: &'a Context,
    region: &'a str,
}

impl Sts<'_> {
    fn web_identity(&self) -> WebIdentity {
        let regional = WebIdentity::new().with_region(self.region.to_owned()).with_regional_sts_endpoint();
        match self.special_endpoint() {
            Some(endpoint) => regional.with_sts_endpoint(endpoint),
            None => regional,
        }
    }

    /// The FIPS or dual-stack endpoint of STS, if one is requested. reqsign finds all other endpoints, also in the
    /// profile.
    fn special_endpoint(&self) -> Option<String> {
        (is_true("AWS_USE_FIPS_ENDPOINT") || is_true("AWS_USE_DUALSTACK_ENDPOINT"))
            .then(|| super::endpoint("sts", self.region))
    }

    async fn of_profile(&self, profile: &Profile, roles_left: usize) -> CredentialResult {
        let Self { context, region } = *self;
        let Some(role) = profile.get("role_arn") else {
            let own = DefaultCredentialProvider::builder().with_profile(profile.name());
            return own.no_env().no_web_identity().no_ecs().no_imds().build().provide_credential(context).await;
        };

        let session = profile.get("role_session_name").unwrap_or("lictor").to_owned();
        let source =
            match ["web_identity_token_file", "credential_source", "source_profile"].map(|key| profile.get(key)) {
                [Some(file), None, None] => {
                    let identity = self.web_identity().with_role_arn(role).with_web_identity_token_file(file);
                    return identity.with_role_session_name(session).provide_credential(context).await;
                }
                [None, Some("Ec2InstanceMetadata"), None] => {
                    IMDSv2CredentialProvider::new().provide_credential(context).await
                }
                [None, Some("EcsContainer"), None] => ECSCredentialProvider::new().provide_credential(context).await,
                [None, None, Some(name)] if name == profile.name() => {
                    ProfileCredentialProvider::new().with_profile(name).provide_credential(context).await
                }
                [None, None, Some(name)] if roles_left > 0 => {
                    let source = SharedConfig::new().with_profile(name).load(context).await?;
                    Box::pin(self.of_profile(&source, roles_left - 1)).await
                }
                _ => Err(Error::config_invalid("a role needs exactly one source of credentials")),
            };
        let Some(source) = source? else { return Ok(None) };

        // Send a form body, as AWS's SDKs do. reqsign would send a query string, which not every STS service accepts.
        let form = form_urlencoded::Serializer::new(String::new())
            .extend_pairs([("Action", "AssumeRole"), ("Version", "2011-06-15")])
            .extend_pairs([("RoleArn", role), ("RoleSessionName", &session)])
            .extend_pairs(profile.get("external_id").map(|id| ("ExternalId", id)))
            .finish();
        let request =
            Request::post(super::endpoint("sts", region)).header("content-type", "application/x-www-form-urlencoded");
        let request = super::sign(context, &RequestSigner::new("sts", region), &source, request, form).await?;

        let response = quick_xml::de::from_reader(&context.http_send(request).await?.body()[..]);
        let Response { assume_role_result } = response.or(Err(Error::unexpected("STS gives no credentials")))?;
        let Keys { access_key_id, secret_access_key, session_token } = assume_role_result.credentials;
        Ok(Some(Credential { access_key_id, secret_access_key, session_token: Some(session_token), expires_in: None }))
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Response {
    assume_role_result: AssumedRole,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct AssumedRole {
    credentials: Keys,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Keys {
    access_key_id: String,
    secret_access_key: String,
    session_token: String,
}
