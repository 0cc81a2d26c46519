//! Generates the OpenAPI document from the table of routes.

use super::param::{self, Param};
use super::{Content, Doc, Other, generator};
use crate::http::route::Route;
use lictor_core::view::VERSION;
use schemars::SchemaGenerator;
use schemars::generate::Contract;
use serde_json::{Map, Value, json};

/// Separate schema generators for requests and responses, since a request may have fewer required fields.
struct Schemas {
    read: SchemaGenerator,
    written: SchemaGenerator,
}

impl Schemas {
    fn new() -> Self {
        Self { read: generator(Contract::Deserialize), written: generator(Contract::Serialize) }
    }

    fn definitions(mut self) -> Map<String, Value> {
        let mut all = self.written.take_definitions(true);
        all.extend(self.read.take_definitions(true));
        all
    }
}

/// The document for a table of routes.
pub(crate) fn document(routes: &[Route]) -> Value {
    let mut schemas = Schemas::new();
    let mut paths = Map::new();
    for route in routes {
        let item = paths.entry(route.pattern.template()).or_insert_with(|| json!({}));
        item[route.method.as_str().to_ascii_lowercase()] = operation(route, &mut schemas);
    }

    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "lictor",
            "version": VERSION,
            "description": "Service discovery and health checks, with the API of Consul. Errors are plain text. \
                The fields of requests match in any case, with or without underscores. Unknown ones are refused where \
                a schema has `additionalProperties: false`, except for an empty or default `Namespace` and `Partition`. \
                Unknown parameters are ignored, unless an operation says otherwise. `x-refused` is the status for a \
                wrong value of a parameter.",
        },
        "servers": [{"url": "/"}],
        "paths": paths,
        "components": {
            "schemas": schemas.definitions(),
            "responses": {"Error": {
                "description": "The reason for the failure.",
                "content": {"text/plain": {"schema": {"type": "string"}}},
            }},
        },
    })
}

fn operation(route: &Route, schemas: &mut Schemas) -> Value {
    let Doc { summary, params, body, body_required, answers, others } = route.doc;
    let id = route.pattern.id().and_then(param::id).map(|param| param.to_openapi("path"));
    let pretty = answers.iter().any(|content| matches!(content, Content::Json(_))).then_some(&param::PRETTY);
    let query = params.iter().copied().flatten().chain(pretty).map(|param: &Param| param.to_openapi("query"));

    let mut responses = Map::from_iter([("200".to_owned(), response("Success.", answers, &mut schemas.written))]);
    for Other { status, text, answers } in others {
        responses.insert(status.to_string(), response(text, answers, &mut schemas.written));
    }
    responses.insert("default".to_owned(), json!({"$ref": "#/components/responses/Error"}));

    let mut operation = json!({
        "operationId": operation_id(route),
        "tags": [tag(route)],
        "summary": summary,
        "parameters": id.into_iter().chain(query).collect::<Vec<_>>(),
        "responses": responses,
    });
    if let Some(body) = body {
        operation["requestBody"] = json!({"required": body_required, "content": content(&[body], &mut schemas.read)});
    }
    operation
}

fn response(text: &str, contents: &[Content], schemas: &mut SchemaGenerator) -> Value {
    if contents.is_empty() {
        return json!({"description": text});
    }
    json!({"description": text, "content": content(contents, schemas)})
}

fn content(contents: &[Content], schemas: &mut SchemaGenerator) -> Map<String, Value> {
    let media_type = |content: &Content| match content {
        Content::Json(make) => ("application/json".to_owned(), json!({"schema": make(schemas)})),
        Content::Media(kind) if kind.starts_with("text/") => {
            ((*kind).to_owned(), json!({"schema": {"type": "string"}}))
        }
        Content::Media(kind) => ((*kind).to_owned(), json!({})),
    };
    contents.iter().map(media_type).collect()
}

/// The OpenAPI tag of a route: the first word of its path after the version.
fn tag(route: &Route) -> &'static str {
    route.pattern.template().split(['/', '.']).nth(2).unwrap_or_default()
}

/// The `operationId` of a route, such as `getHealthService` or `getQueryByIdExecute`.
fn operation_id(route: &Route) -> String {
    let words = route.pattern.template().split(['/', '-', '.', '_']).skip(2);
    words.fold(route.method.as_str().to_ascii_lowercase(), |mut id, word| {
        let word = match word.strip_prefix('{') {
            Some(word) => {
                id += "By";
                word.trim_end_matches('}')
            }
            None => word,
        };
        let mut letters = word.chars();
        id.extend(letters.next().map(|first| first.to_ascii_uppercase()));
        id + letters.as_str()
    })
}
