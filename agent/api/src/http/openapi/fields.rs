//! Checks the fields of requests against the schemas in `/v1/openapi.json`. A misspelt field is refused by name instead
//! of being ignored.

use super::generator;
use lictor_base::json::same;
use lictor_base::sync::lock;
use schemars::JsonSchema;
use schemars::generate::Contract;
use serde_json::{Map, Value};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

/// The schema of a body, with the schemas that it refers to by name.
struct BodySchema {
    root: Value,
    named: Map<String, Value>,
}

/// Schemas by name, generated on first use: they are large, and most agents need few of them.
static SCHEMAS: Mutex<BTreeMap<Cow<'static, str>, Arc<BodySchema>>> = Mutex::new(BTreeMap::new());

impl BodySchema {
    fn of<T: JsonSchema>() -> Arc<Self> {
        let mut known = lock(&SCHEMAS);
        Arc::clone(known.entry(T::schema_name()).or_insert_with(|| {
            let mut schemas = generator(Contract::Deserialize);
            let root = schemas.subschema_for::<T>().into();
            Arc::new(Self { root, named: schemas.take_definitions(true) })
        }))
    }

    fn check_value(&self, schema: &Value, value: &Value) -> Result<(), UnknownFieldError> {
        match value {
            Value::Array(items) => {
                let schema = &self.resolve(schema)["items"];
                items.iter().try_for_each(|item| self.check_value(schema, item))
            }
            Value::Object(fields) => self.check_fields(self.resolve(schema), fields),
            _ => Ok(()),
        }
    }

    fn check_fields(&self, schema: &Value, fields: &Map<String, Value>) -> Result<(), UnknownFieldError> {
        let additional = &schema["additionalProperties"];
        // A map may have any keys.
        let Some(known) = schema["properties"].as_object() else {
            return fields.values().try_for_each(|value| self.check_value(additional, value));
        };
        // The keys of a provider's settings are its own.
        let has_own_keys = *additional == Value::Bool(true);
        fields.iter().try_for_each(|(name, value)| {
            if let Some((_, scopes)) = SCOPES.iter().find(|(scope, _)| !has_own_keys && same(scope, name)) {
                let refused = || Err(UnknownFieldError::Scope { field: name.clone(), scopes });
                return if is_default(value) { Ok(()) } else { refused() };
            }
            match known.iter().find(|(known, _)| same(known, name)) {
                Some((_, schema)) => self.check_value(schema, value),
                None if *additional == Value::Bool(false) => Err(UnknownFieldError::Field(name.clone())),
                None => Ok(()),
            }
        })
    }

    /// Resolves a reference to its schema; also if `null` is an alternative.
    fn resolve<'s>(&'s self, schema: &'s Value) -> &'s Value {
        let branches = schema["anyOf"].as_array().into_iter().flatten();
        let reference = branches.chain([schema]).find_map(|branch| branch["$ref"].as_str());
        reference.and_then(|path| self.named.get(path.rsplit('/').next()?)).unwrap_or(schema)
    }
}

/// Fields that every object may have, but only with the default value.
const SCOPES: [(&str, &str); 2] = [("Namespace", "Namespaces"), ("Partition", "Partitions")];

/// An unknown field, reported in the words of Go's decoder.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnknownFieldError {
    #[error("json: unknown field {0:?}")]
    Field(String),
    #[error("json: unknown field {field:?} - {scopes} are a Consul Enterprise feature")]
    Scope { field: String, scopes: &'static str },
}

/// Refuses a body with fields that `T` does not have. In a list, every item is checked.
///
/// # Errors
/// [`UnknownFieldError`], with the field as it was written.
pub(crate) fn check<T: JsonSchema>(body: &Value) -> Result<(), UnknownFieldError> {
    let known = BodySchema::of::<T>();
    match body {
        Value::Array(items) => items.iter().try_for_each(|item| known.check_value(&known.root, item)),
        value => known.check_value(&known.root, value),
    }
}

fn is_default(scope: &Value) -> bool {
    scope.is_null() || scope.as_str().is_some_and(|name| name.is_empty() || name.eq_ignore_ascii_case("default"))
}

#[cfg(test)]
mod tests {
    use super::super::Content;
    use super::*;
    use crate::http::routes::ROUTES;
    use lictor_bodies::connect::CertificateSettings;
    use lictor_bodies::service::ServiceDefinition;
    use lictor_bodies::session::SessionRequest;
    use lictor_bodies::txn::Operation;
    use serde_json::json;

    #[test]
    fn what_nobody_reads_is_refused_by_name_where_consul_refuses_it() {
        let service = |body: Value| check::<ServiceDefinition>(&body).map_err(|unknown| unknown.to_string());
        let unknown = |name: &str| Err(format!("json: unknown field {name:?}"));
        assert_eq!(service(json!({"Name": "web", "Prot": 80})), unknown("Prot"));
        assert_eq!(service(json!({"Name": "web", "Check": {"TTL": "1s", "Script": "x"}})), unknown("Script"));
        assert_eq!(service(json!({"Name": "web", "Checks": [{"ttl": "1s"}, {"Colour": 1}]})), unknown("Colour"));
        assert_eq!(service(json!({"TaggedAddresses": {"any": {"Adress": "x"}}})), unknown("Adress"));
        for taken in [
            json!({"name": "web", "tagged_addresses": {"any": {"address": "x"}}, "enable_tag_override": true}),
            json!({"Meta": {"Anything": "x", "Namespace": "team"}, "Proxy": {"Config": {"any": {"thing": 1}}}}),
            json!({"Connect": {"Other": 1}, "Namespace": "", "partition": "Default", "Check": null}),
        ] {
            assert_eq!(service(taken.clone()), Ok(()), "{taken}");
        }
        let scope = "json: unknown field \"Namespace\" - Namespaces are a Consul Enterprise feature";
        assert_eq!(service(json!({"Namespace": "team"})), Err(scope.to_owned()));
        let session = |body: Value| check::<SessionRequest>(&body).is_ok();
        assert!(session(json!({"Colour": "red"})) && !session(json!({"ServiceChecks": [{"Namespace": "team"}]})));
        assert_eq!(check::<CertificateSettings>(&json!({"Config": {"Namespace": "admin"}})), Ok(()));
        let operations = json!([{"KV": {"Verb": "set", "Key": "a", "Valeu": "eA=="}}]);
        assert_eq!(check::<Operation>(&operations), Err(UnknownFieldError::Field("Valeu".to_owned())));
    }

    #[test]
    fn every_body_has_its_schema() {
        for route in ROUTES {
            let Some(Content::Json(make)) = route.doc.body else { continue };
            let mut schemas = generator(Contract::Deserialize);
            let root = make(&mut schemas).into();
            let known = BodySchema { root, named: schemas.take_definitions(true) };
            let schema = if known.root["items"].is_null() { &known.root } else { &known.root["items"] };
            assert!(known.resolve(schema)["properties"].is_object(), "{}", route.pattern.template());
        }
    }
}
