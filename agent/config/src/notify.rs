//! The `notify` blocks: where the servers post troubles. URLs and headers are secrets, so no error quotes them.

use super::error::ConfigError;
use super::file::labelled;
use super::settings::Settings;
use http::{HeaderName, HeaderValue, Uri};
use lictor_base::json::{BadField, Object};
use lictor_catalog::model::Secret;
use serde::Serialize;
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read as _};
use std::time::Duration;

pub(crate) const KEY: &str = "notify";
const KEYS: [&str; 9] =
    ["after", "ca_file", "format", "headers", "heartbeat_url", "services", "ui_url", "url", "url_file"];
const BLOCKS_MAX: usize = 32;
const NAME_MAX: usize = 64;
/// Maximum length of `ui_url` in bytes, which leaves room for a message beside it.
const UI_URL_MAX: usize = 256;
/// Maximum size of `url_file` and `ca_file`, in bytes.
const FILE_MAX: u64 = 1 << 20;
const AFTER_DEFAULT: Duration = Duration::from_mins(2);

/// The format of a block's messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub enum NotifyFormat {
    #[default]
    Slack,
    Json,
}

/// A `notify` block.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct NotifyConfig {
    pub name: String,
    pub url: Secret,
    pub format: NotifyFormat,
    /// The patterns of the services to report, in lower case. `None` selects all services, and the nodes.
    pub services: Option<Vec<String>>,
    /// How long a trouble, and then its absence, must last.
    pub after: Duration,
    /// The minimum time between two messages, and the interval of heartbeats. Only the simulator shortens it.
    pub interval: Duration,
    pub heartbeat_url: Option<Secret>,
    /// Further headers of the requests to `url`.
    pub headers: BTreeMap<String, Secret>,
    /// The content of `ca_file`.
    pub ca: Option<String>,
    pub ui_url: Option<String>,
}

impl NotifyConfig {
    /// Whether the block reports the service with this name, which is in lower case.
    pub fn selects(&self, service: &str) -> bool {
        self.services.as_ref().is_none_or(|patterns| patterns.iter().any(|pattern| matches(pattern, service)))
    }

    /// The CAs to trust for one of the block's URLs: `ca_file` applies to the host of `url`.
    pub fn ca_for(&self, url: &Secret) -> Option<&str> {
        let host = |url: &Secret| Some(url.reveal().parse::<Uri>().ok()?.host()?.to_ascii_lowercase());
        self.ca.as_deref().filter(|_ca| host(url) == host(&self.url))
    }
}

/// Whether a name matches a pattern in which `*` stands for any text.
fn matches(pattern: &str, name: &str) -> bool {
    let Some((prefix, tail)) = pattern.split_once('*') else { return pattern == name };
    let (middle, suffix) = tail.rsplit_once('*').unwrap_or(("", tail));
    let rest = name.strip_prefix(prefix).and_then(|rest| rest.strip_suffix(suffix));
    rest.and_then(|rest| middle.split('*').try_fold(rest, |rest, part| Some(rest.split_once(part)?.1))).is_some()
}

/// Why a block is refused.
#[derive(Debug, thiserror::Error)]
enum BlockError {
    #[error(transparent)]
    Field(#[from] BadField),
    #[error("unknown key {0:?}; there are {keys}", keys = KEYS.join(", "))]
    UnknownKey(String),
    #[error("set either url or url_file")]
    Destination,
    #[error("{0} must be one valid URL that begins with https:// or http://")]
    Url(&'static str),
    #[error("ui_url may have at most {UI_URL_MAX} bytes, and no password")]
    UiUrl,
    #[error("format must be \"slack\" or \"json\"")]
    Format,
    #[error("after needs a unit, as in \"120s\"")]
    After,
    #[error("services must list names or patterns, such as \"shop-*\"; leave it out to select all")]
    Services,
    #[error("headers must be a map such as {{ Authorization = \"…\" }}, with names and values that HTTP allows")]
    Header,
    #[error("{key} cannot be read: {cause}")]
    File { key: &'static str, cause: io::Error },
    #[error("ca_file has no certificate in PEM")]
    Ca,
}

/// Reads the blocks of all files. Those of a client agent are only checked, without the files that they name.
pub(super) fn read(settings: &Settings<'_>, is_server: bool) -> Result<Vec<NotifyConfig>, ConfigError> {
    let mut configs = BTreeMap::new();
    for part in settings.0.get(KEY).and_then(|leaf| leaf.value.as_array()).into_iter().flatten() {
        let refusal = |problem| {
            let file = part[0].as_str().unwrap_or_default().to_owned();
            ConfigError::Value { file, key: KEY.to_owned(), value: "(hidden)".to_owned(), problem }
        };
        let blocks = labelled(&part[1]).filter(|blocks| blocks.iter().all(|(name, _)| is_name(name)));
        let unnamed =
            || format!("each block's name needs 1 to {NAME_MAX} letters, digits or -_., as in notify \"ops\" {{ … }}");

        for (name, fields) in blocks.ok_or_else(|| refusal(unnamed()))? {
            let config = block(name, fields, is_server).map_err(|error| refusal(format!("{name}: {error}")))?;
            if configs.insert(name, config).is_some() {
                return Err(refusal(format!("{name}: two blocks have this name; rename one")));
            }
            if configs.len() > BLOCKS_MAX {
                return Err(refusal(format!("there may be at most {BLOCKS_MAX} blocks")));
            }
        }
    }
    Ok(if is_server { configs.into_values().collect() } else { Vec::new() })
}

fn is_name(name: &str) -> bool {
    (1..=NAME_MAX).contains(&name.len()) && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
}

fn block(name: &str, fields: &Map<String, Value>, reads_files: bool) -> Result<NotifyConfig, BlockError> {
    let fields = Object::from(fields);
    if let Some((key, _)) = fields.iter().find(|(key, _)| !KEYS.contains(key)) {
        return Err(BlockError::UnknownKey(key.to_owned()));
    }
    let file = |key| if reads_files { read_file(&fields, key) } else { Ok(None) };

    let url = match (url(&fields, "url")?, fields.string("url_file")?.is_empty()) {
        (Some(url), true) => Some(url),
        (None, false) => file("url_file")?.map(|text| checked_url("the content of url_file", &text)).transpose()?,
        _ => return Err(BlockError::Destination),
    };
    let ca = file("ca_file")?;
    if ca.as_ref().is_some_and(|pem| !pem.contains("-----END CERTIFICATE-----")) {
        return Err(BlockError::Ca);
    }

    Ok(NotifyConfig {
        name: name.to_owned(),
        url: url.unwrap_or_default().into(),
        format: match &*fields.string("format")? {
            "" | "slack" => NotifyFormat::Slack,
            "json" => NotifyFormat::Json,
            _ => return Err(BlockError::Format),
        },
        services: fields.get("services").map(|_list| services(&fields)).transpose()?,
        after: after(&fields)?,
        interval: Duration::from_mins(1),
        heartbeat_url: self::url(&fields, "heartbeat_url")?.map(Secret::from),
        headers: headers(&fields)?,
        ca,
        ui_url: ui_url(&fields)?,
    })
}

fn after(fields: &Object<'_>) -> Result<Duration, BlockError> {
    // Elsewhere, a number counts nanoseconds.
    if fields.get("after").is_some_and(Value::is_number) {
        return Err(BlockError::After);
    }
    Ok(fields.duration("after")?.unwrap_or(AFTER_DEFAULT))
}

fn url(fields: &Object<'_>, key: &'static str) -> Result<Option<String>, BlockError> {
    let text = fields.string(key)?;
    if text.is_empty() { Ok(None) } else { checked_url(key, &text).map(Some) }
}

fn checked_url(key: &'static str, text: &str) -> Result<String, BlockError> {
    let text = text.trim();
    let uri: Uri = text.parse().or(Err(BlockError::Url(key)))?;
    let host = uri.host().unwrap_or_default();
    let has_valid_port = uri.port().is_some() || uri.authority().is_some_and(|all| all.as_str().ends_with(host));
    let is_valid = matches!(uri.scheme_str(), Some("http" | "https")) && !host.is_empty() && has_valid_port;
    if is_valid { Ok(text.to_owned()) } else { Err(BlockError::Url(key)) }
}

fn ui_url(fields: &Object<'_>) -> Result<Option<String>, BlockError> {
    match url(fields, "ui_url")? {
        Some(url) if url.len() > UI_URL_MAX || url.contains('@') => Err(BlockError::UiUrl),
        url => Ok(url),
    }
}

fn services(fields: &Object<'_>) -> Result<Vec<String>, BlockError> {
    let patterns = fields.strings("services")?;
    if patterns.is_empty() || patterns.iter().any(String::is_empty) {
        return Err(BlockError::Services);
    }
    Ok(patterns.iter().map(|pattern| pattern.to_lowercase()).collect())
}

fn headers(fields: &Object<'_>) -> Result<BTreeMap<String, Secret>, BlockError> {
    // In HCL, `headers { … }` is a list of blocks.
    let maps = match fields.get("headers") {
        Some(Value::Array(maps)) => maps.as_slice(),
        other => other.map(std::slice::from_ref).unwrap_or_default(),
    };
    let mut headers = BTreeMap::new();
    for map in maps {
        for (name, value) in map.as_object().ok_or(BlockError::Header)? {
            let name = HeaderName::try_from(name).or(Err(BlockError::Header))?;
            let value =
                value.as_str().filter(|value| HeaderValue::from_str(value).is_ok()).ok_or(BlockError::Header)?;
            headers.insert(name.to_string(), value.to_owned().into());
        }
    }
    Ok(headers)
}

/// The content of the file that a key names. The error omits the path, which may be a URL under the wrong key.
fn read_file(fields: &Object<'_>, key: &'static str) -> Result<Option<String>, BlockError> {
    let path = fields.string(key)?;
    if path.is_empty() {
        return Ok(None);
    }
    let content = File::open(path).and_then(|file| io::read_to_string(file.take(FILE_MAX)));
    content.map(Some).map_err(|cause| BlockError::File { key, cause })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{AgentArgs, Host, Resolved};

    fn load(fragments: &[&str]) -> Result<Resolved, ConfigError> {
        let common = "server = true data_dir = \"/\" bind_addr = \"127.0.0.1\"";
        let fragments = [&[common], fragments].concat().into_iter().map(str::to_owned).collect();
        crate::load(&AgentArgs { fragments, ..AgentArgs::default() }, &Host::any())
    }

    #[test]
    fn the_blocks_of_several_files_add_up_and_stay_hidden() {
        let scratch = tempfile::tempdir().unwrap();
        let path = scratch.path().join("url");
        std::fs::write(&path, "https://b.test/s3cr3t\n").unwrap();
        let first = r#"notify "a" { url = "https://a.test/s3cr3t" headers { Authorization = "s3cr3t" } }"#;
        let second =
            format!(r#"notify "b" {{ url_file = {path:?} format = "json" headers = {{ X-Key = "s3cr3t" }} }}"#);
        let config = load(&[first, &second]).unwrap();

        let [a, b] = &config.notify[..] else { panic!("{:?}", config.notify) };
        assert_eq!((a.after, a.headers["authorization"].reveal()), (AFTER_DEFAULT, "s3cr3t"));
        assert_eq!((b.url.reveal(), b.format, b.headers.len()), ("https://b.test/s3cr3t", NotifyFormat::Json, 1));
        assert!(!format!("{:?} {}", config.notify, config.debug).contains("s3cr3t"));
    }

    #[test]
    fn a_wrong_block_is_refused_with_its_cause_and_without_its_secrets() {
        const URL: &str = r#"url = "https://a.test/s3cr3t""#;
        let cases = [
            (r#"notify = "https://a.test/s3cr3t""#.to_owned(), "a block"),
            (format!("notify {{ {URL} }}"), "name needs"),
            (format!(r#"notify "https://a.test/s3cr3t" {{ {URL} }}"#), "name needs"),
            (format!(r#"notify "a" {{ {URL} }} notify "a" {{ {URL} }}"#), "two blocks"),
            (r#"notify "a" { after = "1m" }"#.to_owned(), "url or url_file"),
            (r#"notify "a" { url = "a.test/s3cr3t" }"#.to_owned(), "https://"),
            (r#"notify "a" { url_file = "https://a.test/s3cr3t" }"#.to_owned(), "cannot be read"),
            (r#"notify "a" { url = "https://a.test:80443/s3cr3t" }"#.to_owned(), "valid URL"),
            (format!(r#"notify "a" {{ {URL} headers {{ "Key: s3cr3t" }} }}"#), "KEY = VALUE"),
            (format!(r#"notify "a" {{ {URL} headers {{ Key = s3cr3t }} }}"#), "KEY = VALUE"),
            (format!(r#"notify "a" {{ {URL} format = "teams" }}"#), "slack"),
            (format!(r#"notify "a" {{ {URL} after = "soon" }}"#), "after"),
            (format!(r#"notify "a" {{ {URL} after = 120 }}"#), "unit"),
            (format!(r#"notify "a" {{ {URL} services = [] }}"#), "services"),
            (format!(r#"notify "a" {{ {URL} service = ["web"] }}"#), "unknown key"),
            (format!(r#"notify "a" {{ {URL} headers {{ Key = "s3cr3t\n" }} }}"#), "headers"),
        ];
        for (text, cause) in cases {
            let error = load(&[&text, &format!(r#"notify "z" {{ {URL} }}"#)]).unwrap_err().to_string();
            assert!(error.contains("fragment 2"), "{error}");
            assert!(error.contains(cause) && !error.contains("s3cr3t"), "{text}: {error}");
        }
    }

    #[test]
    fn a_star_stands_for_any_text() {
        for (pattern, name) in [("web", "web"), ("*", "web"), ("shop-*", "shop-"), ("*-db", "a-db"), ("a*b*c", "abbc")]
        {
            assert!(matches(pattern, name), "{pattern} {name}");
        }
        for (pattern, name) in [("web", "web2"), ("shop-*", "shop"), ("a*a", "a"), ("a*b*c", "ac"), ("*b*a*", "ab")] {
            assert!(!matches(pattern, name), "{pattern} {name}");
        }
    }
}
