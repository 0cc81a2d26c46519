//! The sources of an agent's configuration, for reading them again while it runs.

use super::address::Host;
use super::error::{ConfigError, Errors};
use super::flags::AgentArgs;
use super::raw::{Fingerprints, Packed, Raw};
use super::resolved::Resolved;
use super::settings::Settings;
use super::{file, merge, resolved, schema};
use std::collections::BTreeMap;

/// The sources of a configuration, with the last good content of each file.
pub struct Sources {
    args: AgentArgs,
    files: BTreeMap<String, Packed>,
    merged: Fingerprints,
    /// The settings as they were at the start.
    started: Fingerprints,
    detects_address: bool,
}

/// The result of reading the configuration again.
pub struct Reread {
    pub config: Resolved,
    /// Files that cannot be used, with the reason. What they held before stays in effect.
    pub refused: Vec<ConfigError>,
    /// Changed settings that a running agent applies, by path.
    pub applied: Vec<String>,
    /// Settings that need a restart, as they differ from those at the start.
    pub restart: Vec<String>,
    files: BTreeMap<String, Packed>,
    merged: Fingerprints,
}

fn packed(files: impl IntoIterator<Item = (String, Raw)>) -> BTreeMap<String, Packed> {
    files.into_iter().map(|(name, raw)| (name, raw.packed())).collect()
}

impl Sources {
    /// Reads the configuration of an agent that starts.
    ///
    /// # Errors
    /// As [`super::load`].
    pub fn load(args: AgentArgs, host: &Host) -> Result<(Self, Resolved), ConfigError> {
        let (files, merged, config) = super::read(&args, host).map_err(ConfigError::with_position)?;
        let is_given =
            |path| Settings(&merged).address(host, path).is_ok_and(|ip| ip == Some(config.addresses.advertise));
        let detects_address =
            !["bind_addr", "advertise_addr", "advertise_addr_ipv4", "advertise_addr_ipv6"].into_iter().any(is_given);
        let merged = merged.fingerprints();
        // A reload must not fail because the machine has gained an address, such as that of Docker's bridge.
        let args = args.prefer_address(config.addresses.advertise);
        Ok((Self { args, files: packed(files), started: merged.clone(), merged, detects_address }, config))
    }

    /// Whether the advertised address was detected from the machine's interfaces, rather than configured.
    pub const fn detects_address(&self) -> bool {
        self.detects_address
    }

    /// The arguments with which [`Self::load`] can be repeated.
    pub const fn args(&self) -> &AgentArgs {
        &self.args
    }

    /// Adds the settings that servers have sent, in JSON. Files take precedence.
    ///
    /// # Errors
    /// As [`super::load`].
    pub fn complete(&mut self, given: String, host: &Host) -> Result<Resolved, ConfigError> {
        let (complete, resolved) = Self::load(AgentArgs { given: Some(given), ..self.args.clone() }, host)?;
        *self = complete;
        Ok(resolved)
    }

    /// Reads everything again. For a file with an error, its last good content is used; a new file with an error is
    /// ignored.
    ///
    /// # Errors
    /// If the remaining files are not a valid configuration either, or a directory cannot be read.
    pub fn read_again(&self, host: &Host) -> Result<Reread, ConfigError> {
        let mut warnings = Vec::new();
        let mut files = Vec::new();
        let mut refused = Vec::new();
        for (name, read) in file::read_each(&self.args.paths, self.args.format, &mut warnings) {
            let given = self.args.paths.iter().any(|path| path.display().to_string() == name);
            match (read, self.files.get(&name)) {
                (Ok(raw), _) => files.push((name, raw)),
                (Err(error), Some(last)) => {
                    files.push((name, last.unpack()));
                    refused.push(error.with_position());
                }
                (Err(error), None) if given => return Err(error.with_position()),
                (Err(error), None) => refused.push(error.with_position()),
            }
        }

        loop {
            let mut all_warnings = warnings.clone();
            let merged = merge(&self.args, &files, Errors::default(), &mut all_warnings)?;
            let error = match resolved(&self.args, &merged, host, all_warnings) {
                Ok(config) => {
                    let merged = merged.fingerprints();
                    let applied = self.merged.changed(&merged).filter(|path| schema::is_live(path)).collect();
                    let restart = self.started.changed(&merged).filter(|path| !schema::is_live(path)).collect();
                    let files = packed(files);
                    return Ok(Reread { config, refused, applied, restart, files, merged });
                }
                Err(error) => error,
            };

            if !self.revert_files(&error, &mut files) {
                return Err(error.with_position());
            }
            refused.push(error.with_position());
        }
    }

    /// Replaces the content of the files that an error names by their last good one. `false` if that changes nothing.
    fn revert_files(&self, error: &ConfigError, files: &mut Vec<(String, Raw)>) -> bool {
        let mut changed = false;
        files.retain_mut(|(name, raw)| {
            if !error.names(name) {
                return true;
            }
            match self.files.get(name) {
                Some(last) if *last != raw.packed() => *raw = last.unpack(),
                Some(_) => return true,
                None => {
                    changed = true;
                    return false;
                }
            }
            changed = true;
            true
        });
        changed
    }

    /// Makes this the current configuration, which later reloads are compared with.
    pub fn accept(&mut self, read: &mut Reread) {
        self.files = std::mem::take(&mut read.files);
        self.merged = std::mem::take(&mut read.merged);
    }
}
