//! Running ECS tasks with a tag.

use super::{Service, Tag};
use crate::api::{Api, Page, extend, pages};
use crate::{Arguments, Error};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

pub(super) const API: Api =
    Api { name: "ECS", permissions: "ecs:ListClusters, ecs:ListTasks and ecs:DescribeTasks", error_code };
/// The most tasks that one `DescribeTasks` takes.
const BATCH: usize = 100;

fn error_code(body: &[u8]) -> Option<String> {
    Some(serde_json::from_slice::<Value>(body).ok()?["__type"].as_str()?.rsplit('#').next()?.to_owned())
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Arns {
    #[serde(alias = "clusterArns", alias = "taskArns")]
    arns: Vec<String>,
    next_token: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Tasks {
    tasks: Vec<Task>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Task {
    desired_status: String,
    tags: Vec<Pair>,
    attachments: Vec<Attachment>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Attachment {
    details: Vec<Pair>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Pair {
    #[serde(alias = "name")]
    key: String,
    value: Option<String>,
}

impl Task {
    fn address(self, tag: Tag<'_>) -> Option<String> {
        let is_tag = |pair: &Pair| pair.key == tag.key && pair.value.as_deref().unwrap_or_default() == tag.value;
        let selected = self.desired_status == "RUNNING" && self.tags.iter().any(is_tag);
        let mut details = self.attachments.into_iter().flat_map(|attachment| attachment.details);
        details.find(|detail| selected && detail.key == "privateIPv4Address")?.value
    }
}

pub(super) async fn addresses(ecs: &Service, tag: Tag<'_>, arguments: &Arguments) -> Result<Vec<String>, Error> {
    let clusters = match arguments.get("ecs_cluster") {
        Some(cluster) => vec![cluster.to_owned()],
        None => list(ecs, "ListClusters", &json!({})).await?,
    };
    let mut addresses = Vec::new();
    for cluster in clusters {
        let mut filter = json!({"cluster": cluster, "desiredStatus": "RUNNING"});
        if let Some(family) = arguments.get("ecs_family") {
            filter["family"] = family.into();
        }
        for batch in list(ecs, "ListTasks", &filter).await?.chunks(BATCH) {
            let request = json!({"cluster": cluster, "tasks": batch, "include": ["TAGS"]});
            let Tasks { tasks } = call(ecs, "DescribeTasks", &request).await?;
            extend(&mut addresses, tasks.into_iter().filter_map(|task| task.address(tag)).collect())?;
        }
    }
    Ok(addresses)
}

async fn list(ecs: &Service, action: &str, filter: &Value) -> Result<Vec<String>, Error> {
    pages(|token| async move {
        let mut request = filter.clone();
        if let Some(token) = token {
            request["nextToken"] = token.into();
        }
        let Arns { arns, next_token } = call(ecs, action, &request).await?;
        Ok(Page { items: arns, next: next_token })
    })
    .await
}

async fn call<T: DeserializeOwned>(ecs: &Service, action: &str, request: &Value) -> Result<T, Error> {
    let target = format!("AmazonEC2ContainerServiceV20141113.{action}");
    let headers = [("content-type", "application/x-amz-json-1.1"), ("x-amz-target", &target)];
    API.decode(&ecs.post(&headers, request.to_string()).await?)
}
