//! `provider=gce`: Compute Engine instances with a network tag or a label.

use crate::api::{self, Api, Page, extend, pages};
use crate::client::{Client, Settings};
use crate::signing::Lookup;
use crate::system::{self, variable};
use crate::{Arguments, Error};
use futures_util::{StreamExt as _, stream};
use reqsign_core::{Context, ProvideCredential as _};
use reqsign_google::{
    AuthorizedUserCredentialProvider, Credential, FileCredentialProvider, ServiceAccountTokenCredentialProvider,
    VmMetadataCredentialProvider,
};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::PathBuf;

const API: Api =
    Api { name: "Compute Engine", permissions: "compute.zones.list and compute.instances.list", error_code };
const ENDPOINT: &str = "https://compute.googleapis.com/compute/v1";
const TOKEN_ENDPOINT: &str = "https://oauth2.googleapis.com/token";
const SCOPE: &str = "https://www.googleapis.com/auth/compute.readonly";
/// Number of zones that are searched concurrently. A project has over a hundred.
const CONCURRENCY: usize = 8;

fn error_code(body: &[u8]) -> Option<String> {
    Some(serde_json::from_slice::<Value>(body).ok()?["error"]["errors"][0]["reason"].as_str()?.to_owned())
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct List<T: Default> {
    items: Vec<T>,
    next_page_token: Option<String>,
}

#[derive(Default, Deserialize)]
struct Zone {
    name: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Instance {
    tags: List<String>,
    labels: BTreeMap<String, String>,
    network_interfaces: Vec<Interface>,
}

#[derive(Deserialize)]
struct Interface {
    #[serde(rename = "networkIP")]
    ip: Option<String>,
}

/// The tag and the label that select members. If both are set, an instance needs both.
struct Selector<'a> {
    tag: Option<&'a str>,
    label: Option<(&'a str, &'a str)>,
}

impl<'a> Selector<'a> {
    fn new(arguments: &'a Arguments) -> Result<Self, Error> {
        match (arguments.get("tag_value"), arguments.get("label_key"), arguments.get("label_value")) {
            (tag, Some(key), Some(value)) => Ok(Self { tag, label: Some((key, value)) }),
            (tag @ Some(_), None, None) => Ok(Self { tag, label: None }),
            _ => Err(Error::Argument("give tag_value, or both label_key and label_value")),
        }
    }

    fn address(&self, instance: Instance) -> Option<String> {
        let has_tag = self.tag.is_none_or(|tag| instance.tags.items.iter().any(|item| item == tag));
        let has_label = self.label.is_none_or(|(key, value)| instance.labels.get(key).is_some_and(|has| has == value));
        if has_tag && has_label { instance.network_interfaces.into_iter().next()?.ip } else { None }
    }
}

/// The Compute API of one project.
struct Compute {
    client: Client,
    endpoint: String,
    project: String,
    token: String,
}

impl Compute {
    /// Lists a collection, and converts each page at once so that only what matches stays in memory.
    async fn list<T: DeserializeOwned + Default>(
        &self,
        collection: &[&str],
        filter: Option<&str>,
        fields: &str,
        convert: impl Fn(T) -> Option<String>,
    ) -> Result<Vec<String>, Error> {
        let path = &[&["projects", &self.project], collection].concat();
        let convert = &convert;
        pages(|token| async move {
            let query = [("filter", filter), ("fields", Some(fields)), ("pageToken", token.as_deref())];
            let url = api::url(&self.endpoint, path, &query)?;
            let list: List<T> = API.decode(&API.send(&self.client, api::get(&url, Some(&self.token))?).await?)?;
            Ok(Page { items: list.items.into_iter().filter_map(convert).collect(), next: list.next_page_token })
        })
        .await
    }

    async fn addresses(&self, zone: String, selector: &Selector<'_>) -> Result<Vec<String>, Error> {
        let filter = selector.label.map(|(key, value)| format!("labels.{key}={value:?}"));
        let fields = "items(tags/items,labels,networkInterfaces/networkIP),nextPageToken";
        self.list(&["zones", &zone, "instances"], filter.as_deref(), fields, |instance| selector.address(instance))
            .await
    }
}

pub(crate) async fn discover(arguments: &Arguments) -> Result<Vec<String>, Error> {
    let selector = Selector::new(arguments)?;
    let client = Client::new(&Settings::default())?;
    let lookup = Lookup::new(&client);

    let file = CredentialsFile::find(arguments).await?;
    let credential = match &file {
        Some(file) => file.exchange(&lookup.context).await,
        None => VmMetadataCredentialProvider::new().provide_credential(&lookup.context).await,
    };
    let token = credential.map(|credential| Some(credential?.token()?.access_token().to_owned()));
    let token = lookup.require(token, "Google credentials", "attach a service account, or add credentials_file=")?;

    let project = match arguments.get("project_name") {
        Some(project) => project.to_owned(),
        None => project(&lookup, file.as_ref()).await?,
    };
    let endpoint = arguments.get("endpoint").map(str::to_owned);
    let endpoint = endpoint.or_else(|| variable("CLOUDSDK_API_ENDPOINT_OVERRIDES_COMPUTE"));
    let compute = Compute { client, endpoint: endpoint.unwrap_or_else(|| ENDPOINT.to_owned()), project, token };

    let filter = arguments.get("zone_pattern").map(|pattern| format!("name eq {pattern}"));
    let zones = compute.list(&["zones"], filter.as_deref(), "items(name),nextPageToken", |zone: Zone| Some(zone.name));
    let searches: Vec<_> = zones.await?.into_iter().map(|zone| compute.addresses(zone, &selector)).collect();

    let mut results = stream::iter(searches).buffer_unordered(CONCURRENCY);
    let mut addresses = Vec::new();
    while let Some(found) = results.next().await {
        extend(&mut addresses, found?)?;
    }
    Ok(addresses)
}

/// The project of this machine, or else that of the credentials.
async fn project(lookup: &Lookup, file: Option<&CredentialsFile>) -> Result<String, Error> {
    let host = variable("GCE_METADATA_HOST").unwrap_or_else(|| "metadata.google.internal".to_owned());
    let request = http::Request::get(format!("http://{host}/computeMetadata/v1/project/project-id"));
    let project = lookup.metadata(request.header("metadata-flavor", "Google")).await;
    let project = lookup.require(project, "Google Cloud project", "add project_name=");
    project.or_else(|error| file.and_then(|file| file.content["project_id"].as_str()).map(str::to_owned).ok_or(error))
}

struct CredentialsFile {
    path: PathBuf,
    content: Value,
}

impl CredentialsFile {
    /// Reads the file that `credentials_file` names, or else Google's application default credentials.
    async fn find(arguments: &Arguments) -> Result<Option<Self>, Error> {
        let named = arguments.get("credentials_file").map(str::to_owned);
        let named = named.or_else(|| variable("GOOGLE_APPLICATION_CREDENTIALS")).map(PathBuf::from);
        let default = || system::in_home(".config/gcloud/application_default_credentials.json");
        let Some(path) = named.or_else(|| default().filter(|path| path.exists())) else { return Ok(None) };
        match serde_json::from_slice(&system::read(&path).await?) {
            Ok(content) => Ok(Some(Self { path, content })),
            Err(error) => Err(Error::File { path, cause: format!("invalid JSON in line {}", error.line()) }),
        }
    }

    /// Exchanges the credentials for an access token. reqsign's own reader of these files ignores `token_uri`.
    async fn exchange(&self, context: &Context) -> reqsign_core::Result<Option<Credential>> {
        let endpoint = self.content["token_uri"].as_str().unwrap_or(TOKEN_ENDPOINT);
        match self.content["type"].as_str() {
            Some("service_account") => {
                let provider = ServiceAccountTokenCredentialProvider::new(self.decode()?).with_scope(SCOPE);
                provider.with_token_uri(endpoint)?.provide_credential(context).await
            }
            Some("authorized_user") => {
                let provider = AuthorizedUserCredentialProvider::new(self.decode()?);
                provider.with_token_uri(endpoint)?.provide_credential(context).await
            }
            _ => FileCredentialProvider::new(self.path.to_string_lossy()).provide_credential(context).await,
        }
    }

    fn decode<T: DeserializeOwned>(&self) -> reqsign_core::Result<T> {
        T::deserialize(&self.content).ok().ok_or_else(|| reqsign_core::Error::credential_invalid("a field is missing"))
    }
}
