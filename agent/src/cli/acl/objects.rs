//! The ACL objects of the HTTP API. Fields are in the order in which Consul's command line prints them.

use super::show::{Lines, Printable, printable};
use crate::cli::table;
use serde::{Deserialize, Serialize};
use serde_json::Value;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Policy {
    #[serde(rename = "ID")]
    pub(super) id: String,
    pub(super) name: String,
    pub(super) description: String,
    /// The policy's rules. List responses omit them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) rules: Option<String>,
    pub(super) datacenters: Option<Vec<String>>,
    pub(super) hash: String,
    pub(super) create_index: u64,
    pub(super) modify_index: u64,
}

impl Policy {
    fn lines(&self, lines: Lines, meta: bool) -> Lines {
        let datacenters = self.datacenters.as_deref().unwrap_or_default().join(", ");
        lines.line("Description", &self.description).line("Datacenters", datacenters).meta(
            meta,
            &self.hash,
            self.create_index,
            self.modify_index,
        )
    }
}

impl Printable for Policy {
    fn text(&self, meta: bool) -> String {
        let rules = printable(self.rules.as_deref().unwrap_or_default());
        let head = Lines::new("", 14).line("ID", &self.id).line("Name", &self.name);
        self.lines(head, meta).then("Rules:\n").then(&rules).end()
    }

    fn entry(&self, meta: bool) -> String {
        self.lines(Lines::new("   ", 14).heading(&self.name).line("ID", &self.id), meta).end()
    }
}

/// A reference to a policy or a role, by id or name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Link {
    #[serde(rename = "ID", skip_serializing_if = "String::is_empty")]
    pub(super) id: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) name: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct ServiceIdentity {
    pub(super) service_name: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) datacenters: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct NodeIdentity {
    pub(super) node_name: String,
    pub(super) datacenter: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct TemplatedPolicy {
    pub(super) template_name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) template_variables: Option<Variables>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) datacenters: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Variables {
    #[serde(alias = "name")]
    pub(super) name: String,
}

/// What a token or a role grants.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Grants {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) policies: Vec<Link>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) roles: Vec<Link>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) service_identities: Vec<ServiceIdentity>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) node_identities: Vec<NodeIdentity>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) templated_policies: Vec<TemplatedPolicy>,
}

/// Formats the datacenters in which a grant applies.
fn format_datacenters(datacenters: &[String]) -> String {
    if datacenters.is_empty() { "all".to_owned() } else { table::printable(&datacenters.join(", ")) }
}

impl Grants {
    fn text(&self, indent: &str) -> String {
        let link = |link: &Link| format!("{} - {}", link.id, link.name);
        let services = self.service_identities.iter().map(|ServiceIdentity { service_name, datacenters }| {
            format!("{service_name} (Datacenters: {})", format_datacenters(datacenters))
        });
        let nodes = self.node_identities.iter().map(|NodeIdentity { node_name, datacenter }| {
            format!("{node_name} (Datacenter: {})", table::printable(datacenter))
        });
        let templates = self.templated_policies.iter().map(|policy| {
            let variables = policy.template_variables.as_ref();
            let name =
                variables.map(|variables| format!("\n{indent}      Name: {}", table::printable(&variables.name)));
            let name = name.unwrap_or_default();
            let datacenters = format_datacenters(&policy.datacenters);
            format!("{}{name}\n{indent}      Datacenters: {datacenters}", policy.template_name)
        });

        let parts: [(&str, Vec<String>); 5] = [
            ("Policies", self.policies.iter().map(link).collect()),
            ("Roles", self.roles.iter().map(link).collect()),
            ("Service Identities", services.collect()),
            ("Node Identities", nodes.collect()),
            ("Templated Policies", templates.collect()),
        ];

        let parts = parts.into_iter().filter(|(_, items)| !items.is_empty());
        let parts = parts.map(|(title, items)| {
            let items: String = items.iter().map(|item| format!("{indent}   {item}\n")).collect();
            format!("{indent}{title}:\n{items}")
        });
        printable(&parts.collect::<String>())
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Role {
    #[serde(rename = "ID")]
    pub(super) id: String,
    pub(super) name: String,
    pub(super) description: String,
    #[serde(flatten)]
    pub(super) grants: Grants,
    pub(super) hash: String,
    pub(super) create_index: u64,
    pub(super) modify_index: u64,
}

impl Role {
    fn lines(&self, lines: Lines, meta: bool) -> Lines {
        lines.line("Description", &self.description).meta(meta, &self.hash, self.create_index, self.modify_index)
    }
}

impl Printable for Role {
    fn text(&self, meta: bool) -> String {
        let head = Lines::new("", 14).line("ID", &self.id).line("Name", &self.name);
        self.lines(head, meta).then(&self.grants.text("")).end()
    }

    fn entry(&self, meta: bool) -> String {
        let head = Lines::new("   ", 14).heading(&self.name).line("ID", &self.id);
        self.lines(head, meta).then(&self.grants.text("   ")).end()
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(in crate::cli) struct Token {
    pub(super) create_index: u64,
    pub(super) modify_index: u64,
    #[serde(rename = "AccessorID")]
    pub(super) accessor: String,
    #[serde(rename = "SecretID")]
    pub(in crate::cli) secret: String,
    pub(super) description: String,
    #[serde(flatten)]
    pub(super) grants: Grants,
    pub(super) local: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) auth_method: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(in crate::cli) holder: Option<Holder>,
    /// The token's lifetime. Only requests have this field.
    #[serde(rename = "ExpirationTTL", skip_serializing_if = "String::is_empty")]
    pub(super) ttl: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(in crate::cli) expiration_time: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) create_time: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) hash: String,
}

/// The identity behind a login.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(in crate::cli) struct Holder {
    pub(in crate::cli) name: String,
    pub(super) subject: String,
}

impl std::fmt::Display for Holder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} (Subject: {})", table::printable(&self.name), table::printable(&self.subject))
    }
}

impl Token {
    fn lines(&self, meta: bool) -> Lines {
        let method = if self.auth_method.is_empty() { "" } else { &format!("{} (Namespace: )", self.auth_method) };
        Lines::new("", 18)
            .line("AccessorID", &self.accessor)
            .line("SecretID", &self.secret)
            .line("Description", &self.description)
            .line("Local", self.local)
            .line_if_set("Auth Method", method)
            .line_if_set("Holder", &self.holder.as_ref().map(Holder::to_string).unwrap_or_default())
            .line("Create Time", &self.create_time)
            .line_if_set("Expiration Time", &self.expiration_time)
            .meta(meta, &self.hash, self.create_index, self.modify_index)
    }
}

impl Printable for Token {
    fn text(&self, meta: bool) -> String {
        self.lines(meta).then(&self.grants.text("")).end()
    }
}

/// A token with its policies and roles resolved.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Expanded {
    expanded_policies: Option<Vec<Policy>>,
    expanded_roles: Option<Vec<Role>>,
    #[serde(rename = "NamespaceDefaultPolicyIDs")]
    namespace_policies: Option<Vec<String>>,
    #[serde(rename = "NamespaceDefaultRoleIDs")]
    namespace_roles: Option<Vec<String>>,
    #[serde(rename = "AgentACLDefaultPolicy")]
    default_policy: String,
    #[serde(rename = "AgentACLDownPolicy")]
    down_policy: String,
    resolved_by_agent: String,
    #[serde(flatten)]
    token: Token,
}

impl Printable for Expanded {
    fn text(&self, meta: bool) -> String {
        let policies = self.expanded_policies.iter().flatten().map(|policy| {
            let rules = policy.rules.as_deref().unwrap_or_default().trim_end().replace('\n', "\n\t\t\t");
            format!("\tPolicy Name: {}\n\t\tID: {}\n\t\tRules:\n\t\t\t{rules}\n\n", policy.name, policy.id)
        });
        let policies = printable(&policies.collect::<String>());
        let Self { default_policy, down_policy, resolved_by_agent, .. } = self;
        let defaults = format!(
            "=== End of Authorizer Layer 0: Token ===\n\
             === Start of Authorizer Layer 2: Agent Configuration Defaults (Inherited) ===\n\
             Resolved By Agent: {resolved_by_agent:?}\n\nDefault Policy: {default_policy}\n\nDown Policy: {down_policy}\n\n"
        );
        self.token.lines(meta).then("Policies:\n").then(&policies).then(&defaults).end()
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct AuthMethod {
    #[serde(rename = "MaxTokenTTL", skip_serializing_if = "String::is_empty")]
    pub(super) max_token_ttl: String,
    pub(super) name: String,
    #[serde(rename = "Type")]
    pub(super) kind: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) display_name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) description: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) token_locality: String,
    /// The settings for the method's type. List responses omit them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) config: Option<Value>,
    pub(super) create_index: u64,
    pub(super) modify_index: u64,
}

impl Printable for AuthMethod {
    fn text(&self, meta: bool) -> String {
        let config = self.config.as_ref().unwrap_or(&Value::Null);
        Lines::new("", 15)
            .line("Name", &self.name)
            .line("Type", &self.kind)
            .line_if_set("DisplayName", &self.display_name)
            .line("Description", &self.description)
            .line_if_set("MaxTokenTTL", &self.max_token_ttl)
            .line_if_set("TokenLocality", &self.token_locality)
            .meta(meta, "", self.create_index, self.modify_index)
            .then(&format!("Config:\n{config:#}"))
            .end()
    }

    fn entry(&self, meta: bool) -> String {
        Lines::new("   ", 14)
            .heading(&self.name)
            .line("Type", &self.kind)
            .line_if_set("DisplayName", &self.display_name)
            .line("Description", &self.description)
            .meta(meta, "", self.create_index, self.modify_index)
            .end()
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct BindingRule {
    #[serde(rename = "ID")]
    pub(super) id: String,
    pub(super) description: String,
    pub(super) auth_method: String,
    pub(super) selector: String,
    pub(super) bind_type: String,
    pub(super) bind_name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) bind_vars: Option<Variables>,
    pub(super) create_index: u64,
    pub(super) modify_index: u64,
}

impl BindingRule {
    fn lines(&self, lines: Lines, meta: bool) -> String {
        let variable = self.bind_vars.as_ref().map(|variables| variables.name.as_str()).unwrap_or_default();
        lines
            .line("AuthMethod", &self.auth_method)
            .line("Description", &self.description)
            .line("BindType", &self.bind_type)
            .line("BindName", &self.bind_name)
            .line_if_set("BindVars", variable)
            .line("Selector", &self.selector)
            .meta(meta, "", self.create_index, self.modify_index)
            .end()
    }
}

impl Printable for BindingRule {
    fn text(&self, meta: bool) -> String {
        self.lines(Lines::new("", 14).line("ID", &self.id), meta)
    }

    fn entry(&self, meta: bool) -> String {
        self.lines(Lines::new("   ", 14).heading(&self.id), meta)
    }
}
