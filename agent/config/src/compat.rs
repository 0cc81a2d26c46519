//! Released functions. Some take only a [`Resolved`], so its [`Options`] are parsed from [`Resolved::debug`].

use super::debug::AS_WRITTEN;
use super::{GrpcConfig, Host, Options, Resolved};
use lictor_gossip::Plaintext;
use serde::Deserialize as _;
use serde_json::Value;

impl Options {
    /// A configuration that was built by hand has the defaults.
    pub fn from_debug(config: &Resolved) -> Self {
        let debug: Value = serde_json::from_str(&config.debug).unwrap_or_default();
        let mut options = Self::from_keys(config, |key| {
            let mut names = AS_WRITTEN.iter().chain(&[("HTTPVerifyBrowserHost", "http_config.verify_browser_host")]);
            let (name, _) = names.find(|(_, known)| *known == key)?;
            name.split('.').try_fold(&debug, Value::get)
        });
        options.grpc = GrpcConfig::deserialize(&debug).unwrap_or_default();
        options.recursors = Vec::deserialize(&debug["DNSRecursors"]).unwrap_or_default();
        options
    }
}

impl Host {
    /// Replaces each template by its value on this machine.
    #[doc(hidden)]
    pub fn expand(&self, text: &str) -> Result<String, String> {
        self.expand_templates(text).map_err(|error| error.to_string())
    }
}

impl Resolved {
    #[doc(hidden)]
    pub fn gossip_plaintext(&self) -> Plaintext {
        Options::from_debug(self).gossip_plaintext()
    }
}
