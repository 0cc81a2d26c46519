//! What only a running gateway knows. It publishes that in the `Meta` of its registration.

use crate::mesh::Meta;
use crate::mesh::document::META_VALUE_MAX;
use crate::model::Status;

const MESH_KEY: &str = "lictor-connect";
const CERTIFICATE_PREFIX: &str = "lictor-certificate-";
const WARNING_PREFIX: &str = "lictor-warning-";
const FAILURE_PREFIX: &str = "lictor-failure-";
// An instance has at most 64 keys.
const CERTIFICATES_MAX: usize = 40;
const PROBLEMS_MAX: usize = 5;

/// The state of one running gateway.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Whether it calls services through the mesh.
    pub is_in_mesh: bool,
    /// The certificates that it serves, each with the end of its validity in seconds since 1970. The first 40 to expire
    /// are published.
    pub certificates: Vec<(u64, String)>,
    /// Problems that will harm visitors unless they are mended. Five are published.
    pub warnings: Vec<String>,
    /// Problems that harm visitors now, or very soon. Five are published.
    pub failures: Vec<String>,
}

impl Report {
    /// Adds a failure if the status is critical, and otherwise a warning.
    pub fn add(&mut self, status: Status, problem: String) {
        let problems = if status == Status::Critical { &mut self.failures } else { &mut self.warnings };
        problems.push(problem);
    }

    /// The keys for the gateway's registration.
    pub fn to_meta(&self) -> Meta {
        let mut certificates = self.certificates.clone();
        certificates.sort_unstable();
        let certificates = certificates.iter().map(|(expiry, name)| format!("{expiry} {name}")).collect();

        let mut meta = Meta::from_iter(self.is_in_mesh.then(|| (MESH_KEY.to_owned(), true.to_string())));
        for (prefix, texts, count) in [
            (CERTIFICATE_PREFIX, &certificates, CERTIFICATES_MAX),
            (WARNING_PREFIX, &self.warnings, PROBLEMS_MAX),
            (FAILURE_PREFIX, &self.failures, PROBLEMS_MAX),
        ] {
            for (position, text) in texts.iter().take(count).enumerate() {
                meta.insert(
                    format!("{prefix}{position:02}"),
                    text[..text.floor_char_boundary(META_VALUE_MAX)].to_owned(),
                );
            }
        }
        meta
    }

    /// Reads the `Meta` of a gateway's instance. That of an Envoy gives an empty report.
    pub fn from_meta(meta: &Meta) -> Self {
        let texts = |prefix| meta.iter().filter(move |(key, _)| key.starts_with(prefix)).map(|(_, text)| text);
        let certificate = |text: &String| {
            let (expiry, name) = text.split_once(' ')?;
            Some((expiry.parse().ok()?, name.to_owned()))
        };
        Self {
            is_in_mesh: meta.contains_key(MESH_KEY),
            certificates: texts(CERTIFICATE_PREFIX).filter_map(certificate).collect(),
            warnings: texts(WARNING_PREFIX).cloned().collect(),
            failures: texts(FAILURE_PREFIX).cloned().collect(),
        }
    }
}
