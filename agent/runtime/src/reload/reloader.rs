//! Notices changes of the configuration files, and of the certificate files that they name.

use super::{ConfigSource, Reloadable, fingerprint};
use crate::os::clock;
use crate::serve::http::local::LocalApi;
use crate::tls::files_below;
use lictor_base::time::Instant;
use lictor_config::{Resolved, TlsConfig};
use lictor_core::order::Reloaded;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

/// How often refused TLS files are tried again: a new certificate may not be valid yet.
const RETRY: Duration = Duration::from_secs(60);

/// A hash of the content of each TLS file, by its setting. Tools that renew a certificate may keep its time and size.
type Digests = BTreeMap<String, u64>;

/// The sources of the configuration, and the state of their files.
pub(crate) struct Reloader {
    sources: Box<dyn ConfigSource>,
    paths: Vec<PathBuf>,
    /// The time and size of each configuration file. Like `tls` and `digests`, this is as of the last reload,
    /// successful or not.
    files: Vec<(PathBuf, Option<SystemTime>, u64)>,
    tls: TlsConfig,
    digests: Digests,
    in_use: Digests,
    retry_at: Option<Instant>,
}

impl Reloader {
    pub(crate) fn new(config: &Resolved, sources: Box<dyn ConfigSource>) -> Self {
        let paths = config.config_paths.clone();
        let digests = digests(&config.tls);
        Self {
            sources,
            files: fingerprint(&paths),
            paths,
            tls: config.tls.clone(),
            in_use: digests.clone(),
            digests,
            retry_at: None,
        }
    }

    /// Whether a file has changed since the last reload, or a retry is due.
    pub(crate) fn is_outdated(&self) -> bool {
        fingerprint(&self.paths) != self.files
            || digests(&self.tls) != self.digests
            || self.retry_at.is_some_and(|at| at <= clock::now())
    }

    pub(crate) async fn reload(&mut self, reloadable: &Reloadable) -> Reloaded {
        let reloaded = reloadable.reload(self).await;
        // A failed reload applies nothing.
        if !reloaded.applied.is_empty() {
            self.in_use.clone_from(&self.digests);
        }
        self.retry_at = (self.in_use != self.digests).then(|| clock::now() + RETRY);
        reloaded
    }
}

impl ConfigSource for Reloader {
    /// Also reports the settings whose files have new content.
    fn read_again(&mut self) -> Result<(Resolved, Reloaded), Reloaded> {
        self.files = fingerprint(&self.paths);
        let result = self.sources.read_again();
        if let Ok((config, _)) = &result {
            self.tls.clone_from(&config.tls);
        }
        self.digests = digests(&self.tls);
        let (config, mut reloaded) = result?;
        for (setting, digest) in &self.digests {
            if self.in_use.get(setting).is_some_and(|old| old != digest) && !reloaded.applied.contains(setting) {
                reloaded.applied.push(setting.clone());
            }
        }
        Ok((config, reloaded))
    }

    fn complete(&mut self, settings: String) -> Result<Resolved, String> {
        self.sources.complete(settings)
    }

    fn started(&mut self, config: &Resolved, api: LocalApi) {
        self.sources.started(config, api);
    }
}

fn digests(tls: &TlsConfig) -> Digests {
    let mut digests = Digests::new();
    for (block, listener) in [("https", &tls.https), ("internal_rpc", &tls.rpc)] {
        let (certificate, key) = listener.own.clone().unzip();
        let paths = [&listener.ca_file, &listener.ca_path, &certificate, &key];
        for (setting, path) in ["ca_file", "ca_path", "cert_file", "key_file"].into_iter().zip(paths) {
            let Some(path) = path else { continue };
            let mut hasher = DefaultHasher::new();
            // Hash only regular files: reading a pipe would consume the content that the agent needs.
            for file in files_below(path).unwrap_or_else(|_| vec![path.clone()]).iter().filter(|file| file.is_file()) {
                std::fs::read(file).ok().hash(&mut hasher);
            }
            digests.insert(format!("tls.{block}.{setting}"), hasher.finish());
        }
    }
    digests
}
