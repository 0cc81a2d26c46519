//! Parses registrator's labels and environment variables: `SERVICE_<KEY>`, and `SERVICE_<port>_<KEY>` for one port.

use super::objects::Config;
use std::collections::BTreeMap;

/// Maximum total size of a container's `SERVICE_*` and copied labels in bytes. Each of its instances repeats them.
pub(super) const SIZE_MAX: usize = 32 << 10;
/// Maximum number of instances of one container.
pub(super) const INSTANCES_MAX: usize = 128;
const IGNORED_MAX: usize = 128;

/// The keys that are settings rather than metadata. Only these are read from the environment, which may hold secrets.
const KEYS: &[&str] = &[
    "NAME",
    "ID",
    "TAGS",
    "IGNORE",
    "NETWORK",
    "CHECK_HTTP",
    "CHECK_HTTP_METHOD",
    "CHECK_HTTPS",
    "CHECK_HTTPS_METHOD",
    "CHECK_TCP",
    "CHECK_GRPC",
    "CHECK_GRPC_USE_TLS",
    "CHECK_TLS_SKIP_VERIFY",
    "CHECK_TTL",
    "CHECK_INTERVAL",
    "CHECK_TIMEOUT",
    "CHECK_INITIAL_STATUS",
    "CHECK_DEREGISTER_AFTER",
    "CHECK_SCRIPT",
    "CHECK_CMD",
];

/// What is wrong with a container. No message quotes a value, since that may come from the environment.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub(super) enum LabelError {
    #[error("not registered: {label} must be {form}")]
    Invalid { label: String, form: &'static str },
    #[error("{0} is ignored, since a container may not run commands on the host; use a HEALTHCHECK")]
    Command(String),
    #[error("{0} is ignored: checks have no such setting; correct its name")]
    UnknownCheckKey(String),
    #[error(
        "{0} is ignored: metadata has keys of up to 128 letters, digits, - and _ without the prefix consul-, and values of up to 512 bytes"
    )]
    Meta(String),
    #[error(
        "not registered: it has no published port; publish one, or with -internal or the host's network, set SERVICE_<port>_NAME"
    )]
    NoPort,
    #[error("not registered: it uses the network of another container; put its labels on that container")]
    SharedNetwork,
    #[error("it is registered at every port of its pod; name its own with SERVICE_<port>_NAME")]
    PodPorts,
    #[error("port {0} is not registered: it is not published; publish it, or start the sync with -internal")]
    Unpublished(u16),
    #[error("SERVICE_{0}_NAME names the host's port; name the container's, as in SERVICE_{1}_NAME")]
    HostPort(u16, u16),
    #[error("port {0} gets no check, since it is not published for TCP; use a HEALTHCHECK or SERVICE_{0}_CHECK_TTL")]
    CheckNeedsTcp(u16),
    #[error("not registered: it has more than 61 labels with metadata; remove some")]
    TooMuchMeta,
    #[error("not registered: it has no address of its own; connect it to a network")]
    NoAddress,
    #[error("not registered: set SERVICE_NETWORK to one of its networks: {0}")]
    Network(String),
    #[error("not registered: its settings and copied labels have more than {SIZE_MAX} bytes; shorten them")]
    TooLarge,
    #[error("not registered: it has more than {INSTANCES_MAX} ports; select some with SERVICE_<port>_NAME")]
    TooManyPorts,
    #[error(
        "no labels are copied: {0} names a port that the container does not publish at its address; correct or remove it"
    )]
    ServerPort(String),
}

#[derive(Clone, Copy)]
pub(super) struct Label<'a> {
    /// The full name of the label or variable, in its original case.
    pub(super) name: &'a str,
    pub(super) value: &'a str,
}

/// A container's `SERVICE_*` labels and variables, by port and upper-case key. Those without a port apply to all ports.
#[derive(Default)]
pub(super) struct Labels<'a>(BTreeMap<Option<u16>, BTreeMap<String, Label<'a>>>);

impl<'a> Labels<'a> {
    pub(super) fn of(config: &'a Config) -> Self {
        let mut labels = Self::default();
        for (name, value) in config.env.iter().filter_map(|variable| variable.split_once('=')) {
            if let Some((port, key)) = split(name)
                && KEYS.contains(&key.as_str())
            {
                labels.0.entry(port).or_default().insert(key, Label { name, value });
            }
        }
        for (name, value) in &config.labels {
            if let Some((port, key)) = split(name) {
                labels.0.entry(port).or_default().insert(key, Label { name, value });
            }
        }
        labels
    }

    pub(super) fn size(&self) -> usize {
        self.0.values().flat_map(BTreeMap::values).map(|label| label.name.len() + label.value.len()).sum()
    }

    pub(super) fn for_port(&self, port: Option<u16>) -> PortLabels<'_> {
        PortLabels { general: self.0.get(&None), own: self.0.get(&port) }
    }

    /// The ports that have a `SERVICE_<port>_NAME`, and are not ignored.
    pub(super) fn named_ports(&self) -> impl Iterator<Item = u16> {
        self.0.keys().flatten().copied().filter(|port| {
            let labels = self.for_port(Some(*port));
            labels.has_own_name() && !labels.is_on("IGNORE")
        })
    }
}

/// The names of the variables that registrator would have read, and the sync does not.
pub(super) fn ignored_variables(config: &Config) -> Vec<String> {
    let names = config.env.iter().filter_map(|variable| Some(variable.split_once('=')?.0));
    let ignored = names.filter(|name| split(name).is_some_and(|(_, key)| !KEYS.contains(&key.as_str())));
    ignored.take(IGNORED_MAX).map(|name| format!("{name:.128}")).collect()
}

/// Splits a `SERVICE_[<port>_]<KEY>` name into its port and upper-case key.
fn split(name: &str) -> Option<(Option<u16>, String)> {
    let rest = name.strip_prefix("SERVICE_")?;
    if let Some((port, key)) = rest.split_once('_')
        && let Ok(port @ 1..) = port.parse::<u16>()
    {
        return Some((Some(port), key.to_ascii_uppercase()));
    }
    Some((None, rest.to_ascii_uppercase()))
}

/// The settings that apply to one port.
#[derive(Clone, Copy)]
pub(super) struct PortLabels<'a> {
    general: Option<&'a BTreeMap<String, Label<'a>>>,
    own: Option<&'a BTreeMap<String, Label<'a>>>,
}

impl<'a> PortLabels<'a> {
    /// The label for `key`, preferring the port's own. Empty counts as unset, so a port can cancel a general setting.
    pub(super) fn get(self, key: &str) -> Option<Label<'a>> {
        let label = self.own.into_iter().chain(self.general).find_map(|labels| labels.get(key));
        label.copied().filter(|label| !label.value.is_empty())
    }

    pub(super) fn has(self, key: &str) -> bool {
        self.get(key).is_some()
    }

    /// Whether a boolean setting is on. As with registrator, any value is true except `0`, `false`, `no` and the like.
    pub(super) fn is_on(self, key: &str) -> bool {
        self.get(key)
            .is_some_and(|label| !["0", "f", "false", "n", "no", "off"].contains(&&*label.value.to_lowercase()))
    }

    pub(super) fn has_own_name(self) -> bool {
        Self { general: None, ..self }.has("NAME")
    }

    /// The value of `key`, if set. If `is_valid` rejects it, the error cites `form` as the expected format.
    pub(super) fn read(
        self,
        key: &str,
        form: &'static str,
        is_valid: fn(&str) -> bool,
    ) -> Result<Option<&'a str>, LabelError> {
        match self.get(key) {
            Some(label) if !is_valid(label.value) => Err(LabelError::Invalid { label: label.name.to_owned(), form }),
            label => Ok(label.map(|label| label.value)),
        }
    }

    /// The labels whose keys are not in [`KEYS`]. Port-specific labels come last, and so override general ones.
    pub(super) fn others(self) -> impl Iterator<Item = (&'a String, &'a Label<'a>)> {
        self.general.into_iter().chain(self.own).flatten().filter(|(key, _)| !KEYS.contains(&key.as_str()))
    }
}
