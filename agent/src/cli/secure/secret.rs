//! The Kubernetes Secret of the Helm chart. The CA's key and the key of invitations stay out of it.

use super::files::{self, CA, CERTIFICATE, CONFIG, KEY, PRIVATE};
use super::folder::{Cluster, Folder, MANAGEMENT_TOKEN};
use crate::cli::verb::CommandError;
use serde_json::{Map, Value, json};

/// The path at which the Helm chart mounts the Secret.
pub(super) const MOUNT: &str = "/etc/lictor/secret";
/// The files in `operator` with the secrets of the tokens that the chart creates.
pub(super) const TOKENS: [&str; 2] = [CLIENT_TOKEN, "sync-token"];
const CLIENT_TOKEN: &str = "client-token";
const FILE: &str = "secret.json";
const SET_BY_CHART: [&str; 6] = ["addresses", "bind_addr", "bootstrap", "bootstrap_expect", "data_dir", "retry_join"];

/// Writes the Secret's manifest from the folder's other files, and returns instructions for applying it.
pub(super) fn write(folder: &Folder, name: &str) -> Result<String, CommandError> {
    let dir = folder.model_server()?;
    let Cluster { datacenter, domain, .. } = &folder.cluster;
    let mut data = json!({"server-name": folder.server_name()});
    for file in [CA, CERTIFICATE, KEY] {
        data[file] = files::read(&dir.join(file))?.into();
    }
    for file in TOKENS.into_iter().chain([MANAGEMENT_TOKEN]) {
        data[file] = files::read(&folder.operator().join(file))?.trim().into();
    }

    let mut server: Map<String, Value> = files::read_json(&dir.join(CONFIG))?;
    server.retain(|key, _| !SET_BY_CHART.contains(&key.as_str()));
    let server = Value::Object(server);
    let client = json!({
        "datacenter": datacenter, "domain": domain, "encrypt": server["encrypt"], "auto_encrypt": {"tls": true},
        "tls": {"defaults": {"ca_file": format!("{MOUNT}/{CA}")}, "internal_rpc": {"verify_server_hostname": true}},
        "acl": {
            "enabled": true, "default_policy": server["acl"]["default_policy"],
            "tokens": {"agent": data[CLIENT_TOKEN], "dns": server["acl"]["tokens"]["dns"]},
        },
    });
    data["server.json"] = files::json(&server).into();
    data["client.json"] = files::json(&client).into();

    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": data});
    files::write(&folder.path, FILE, PRIVATE, &files::json(&secret))?;
    let path = folder.path.join(FILE);
    Ok(format!("==> Apply the Secret: kubectl apply --server-side --namespace NAMESPACE -f {}\n", path.display()))
}
