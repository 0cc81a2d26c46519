//! Reads only the changed parts of a list of instances.

use crate::data::Instance;
use lictor_client::rows::HealthEntry;
use lictor_client::{ClientError, Request, Response};
use std::collections::BTreeMap;

/// A cached list of instances, split into buckets. The agent resends only the buckets whose tag has changed.
#[derive(Default)]
pub struct Buckets(BTreeMap<String, Bucket>);

#[derive(Default)]
struct Bucket {
    /// The version of the bucket's content. The first two characters are the bucket's number.
    tag: String,
    instances: Vec<Instance>,
}

#[derive(serde::Deserialize)]
#[serde(untagged)]
enum Row {
    Instance(Box<HealthEntry>),
    #[serde(rename_all = "PascalCase")]
    Start {
        bucket: String,
    },
}

impl Buckets {
    /// Adds the known tags to a health query.
    pub fn only_changes(&self, request: Request) -> Request {
        request.query("lictor-buckets", self.0.values().map(|bucket| bucket.tag.as_str()).collect::<String>())
    }

    /// Merges a response into the cache, and returns all instances. A response without buckets replaces the cache.
    pub fn apply(&mut self, response: &Response, is_remote: bool) -> Result<Vec<Instance>, ClientError> {
        let rows = response.json::<Vec<Row>>()?;
        let is_partial = response.header("x-lictor-partial").is_some();
        self.0.retain(|number, _| is_partial && !number.is_empty());
        let mut number = String::new();
        for row in rows {
            match row {
                Row::Instance(entry) => {
                    self.0.entry(number.clone()).or_default().instances.push(Instance::new(*entry, is_remote))
                }
                Row::Start { bucket: tag } => {
                    number = tag.chars().take(2).collect();
                    self.0.insert(number.clone(), Bucket { tag, instances: Vec::new() });
                }
            }
        }
        self.0.retain(|_, bucket| !bucket.instances.is_empty());
        Ok(self.0.values().flat_map(|bucket| bucket.instances.iter().cloned()).collect())
    }
}
