//! The format of kubeconfig files. They hold credentials, so nothing here is `Debug`.

use crate::{Error, system};
use lictor_base::sync::lock;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Mutex;

/// Fields of clusters and users that are ignored if they have the wrong type, since an earlier release never read them.
const LENIENT_FIELDS: [&str; 9] = [
    "proxy-url",
    "tls-server-name",
    "extensions",
    "username",
    "password",
    "as",
    "as-uid",
    "as-groups",
    "as-user-extra",
];

/// One or more files. Where they disagree, the first takes precedence.
pub(super) struct Kubeconfig(Vec<File>);

/// One kubeconfig file. The lists are optional because kubectl writes `null` for an empty one.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct File {
    current_context: Option<String>,
    contexts: Option<Vec<Named<Context>>>,
    clusters: Option<Vec<Named<Cluster>>>,
    users: Option<Vec<Named<User>>>,
}

#[derive(Deserialize)]
struct Named<T> {
    #[serde(default)]
    name: String,
    #[serde(alias = "context", alias = "cluster", alias = "user", alias = "extension")]
    value: Option<T>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Context {
    cluster: String,
    user: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(super) struct Cluster {
    pub(super) server: String,
    pub(super) certificate_authority: Option<PathBuf>,
    pub(super) certificate_authority_data: Option<String>,
    pub(super) insecure_skip_tls_verify: Option<bool>,
    pub(super) tls_server_name: Option<String>,
    pub(super) proxy_url: Option<String>,
    extensions: Option<Vec<Named<Value>>>,
}

impl Cluster {
    /// The settings that this cluster has for credential plugins.
    pub(super) fn plugin_config(&self) -> Option<&Value> {
        self.extensions.iter().flatten().find(|entry| entry.name == "client.authentication.k8s.io/exec")?.value.as_ref()
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct User {
    pub(super) token: Option<String>,
    #[serde(rename = "tokenFile")]
    pub(super) token_file: Option<PathBuf>,
    pub(super) client_certificate: Option<PathBuf>,
    pub(super) client_certificate_data: Option<String>,
    pub(super) client_key: Option<PathBuf>,
    pub(super) client_key_data: Option<String>,
    pub(super) username: Option<String>,
    pub(super) password: Option<String>,
    pub(super) r#as: Option<String>,
    pub(super) as_uid: Option<String>,
    pub(super) as_groups: Option<Vec<String>>,
    as_user_extra: Option<BTreeMap<String, IgnoredAny>>,
    auth_provider: Option<IgnoredAny>,
    pub(super) exec: Option<Exec>,
}

#[derive(Clone, Default, Deserialize, PartialEq)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Exec {
    pub(super) api_version: String,
    pub(super) command: PathBuf,
    pub(super) args: Option<Vec<String>>,
    pub(super) env: Option<Vec<Variable>>,
    pub(super) provide_cluster_info: Option<bool>,
    pub(super) interactive_mode: Value,
}

#[derive(Clone, Deserialize, PartialEq)]
pub(super) struct Variable {
    pub(super) name: String,
    pub(super) value: String,
}

impl Kubeconfig {
    pub(super) async fn load(paths: &[PathBuf]) -> Result<Self, Error> {
        let mut files = Vec::new();
        for path in paths {
            let text = String::from_utf8_lossy(&system::read(path).await?).into_owned();
            let documents = serde_saphyr::from_multiple(&text).or_else(|error| parse_leniently(&text).ok_or(error));
            // Report only the line number: the parser's message quotes the file, which holds credentials.
            let documents: Vec<File> = documents.map_err(|error| {
                let line = error.location().map(|place| format!(" (line {})", place.line())).unwrap_or_default();
                Error::File { path: path.clone(), cause: format!("it is not a valid kubeconfig file{line}") }
            })?;
            let mut file = documents.into_iter().next().unwrap_or_default();
            file.resolve_paths(path.parent().unwrap_or(path));
            files.push(file);
        }
        Ok(Self(files))
    }

    /// The cluster and the user of the current context.
    pub(super) fn current(&self) -> Result<(&Cluster, Option<&User>), Error> {
        let name = self.0.iter().find_map(|file| file.current_context.as_ref().filter(|name| !name.is_empty()));
        let context = name.and_then(|name| self.find(name, |file| &file.contexts));
        let context = context.ok_or(Error::Kubeconfig("has no current context: run `kubectl config use-context`"))?;
        let cluster = self.find(&context.cluster, |file| &file.clusters);
        let cluster = cluster.ok_or(Error::Kubeconfig("lacks the cluster of its current context"))?;
        let user = context.user.as_ref().and_then(|user| self.find(user, |file| &file.users));
        Ok((cluster, user.inspect(|user| warn_unsupported(user))))
    }

    fn find<T>(&self, name: &str, list: fn(&File) -> &Option<Vec<Named<T>>>) -> Option<&T> {
        self.0.iter().flat_map(list).flatten().find(|entry| entry.name == name)?.value.as_ref()
    }
}

/// Parses a file without those [`LENIENT_FIELDS`] that have the wrong type.
fn parse_leniently(text: &str) -> Option<Vec<File>> {
    let mut documents: Vec<Value> = serde_saphyr::from_multiple(text).ok()?;
    let file = documents.first_mut()?;
    for (list, kind) in [("clusters", "cluster"), ("users", "user")] {
        let entries = file.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten();
        for fields in entries.filter_map(|entry| entry.get_mut(kind)?.as_object_mut()) {
            for name in LENIENT_FIELDS {
                let field = json!({name: fields.get(name)});
                if Cluster::deserialize(&field).is_err() || User::deserialize(&field).is_err() {
                    warn_ignored(name, "its value has the wrong type; correct it");
                    fields.remove(name);
                }
            }
        }
    }
    Some(vec![File::deserialize(&*file).ok()?])
}

fn warn_unsupported(user: &User) {
    if user.auth_provider.is_some() {
        warn_ignored("auth-provider", "it is not supported; use an exec plugin, such as kubelogin");
    }
    if user.as_user_extra.as_ref().is_some_and(|extra| !extra.is_empty()) {
        warn_ignored("as-user-extra", "it is not supported; remove it");
    }
    if given(&user.r#as).is_none() && user.as_groups.iter().flatten().chain(&user.as_uid).any(|it| !it.is_empty()) {
        warn_ignored("as-groups or as-uid without as", "name the user too");
    }
}

/// Warns of an ignored kubeconfig setting. It warns only once, since each search and watch reads the file again.
pub(super) fn warn_ignored(what: &'static str, advice: &str) {
    static WARNED: Mutex<BTreeSet<&str>> = Mutex::new(BTreeSet::new());
    if lock(&WARNED).insert(what) {
        tracing::warn!("the kubeconfig file has {what}, which is ignored: {advice}");
    }
}

/// The field's value unless it is empty, as it is for unused fields in files generated from templates.
pub(super) fn given(field: &Option<String>) -> Option<&str> {
    field.as_deref().filter(|text| !text.is_empty())
}

impl File {
    /// Resolves relative paths against `directory`, and drops the empty paths that templates write for unused fields.
    fn resolve_paths(&mut self, directory: &Path) {
        let resolve = |path: &mut Option<PathBuf>| {
            *path = path.take().filter(|path| !path.as_os_str().is_empty()).map(|path| directory.join(path));
        };
        for cluster in self.clusters.iter_mut().flatten().filter_map(|entry| entry.value.as_mut()) {
            resolve(&mut cluster.certificate_authority);
        }
        for user in self.users.iter_mut().flatten().filter_map(|entry| entry.value.as_mut()) {
            let files = [&mut user.token_file, &mut user.client_certificate, &mut user.client_key];
            files.into_iter().for_each(resolve);
            // A bare command is looked up in PATH.
            if let Some(exec) = &mut user.exec
                && exec.command.components().count() > 1
            {
                exec.command = directory.join(&exec.command);
            }
        }
    }
}
