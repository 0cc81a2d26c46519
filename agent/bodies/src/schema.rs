//! The macros that define bodies and their schemas.

use schemars::Schema;
use serde_json::{Value, json};

/// Defines bodies whose fields are public, in PascalCase, and not sent if they have their zero value. The server refuses
/// unknown fields, unless a type has `#[schemars(!deny_unknown_fields)]`. `requires` lists the fields that the schema requires.
macro_rules! bodies {
    ($(
        $(#[$attribute:meta])*
        struct $name:ident $(requires $($required:literal),+)? { $($(#[$field_attribute:meta])* $field:ident: $type:ty,)* }
    )*) => {$(
        #[derive(Clone, Debug, Default, PartialEq, serde::Deserialize, serde::Serialize, schemars::JsonSchema)]
        #[serde(rename_all = "PascalCase", deny_unknown_fields)]
        #[schemars(transform = $name::mark_required)]
        $(#[$attribute])*
        pub struct $name {$(
            $(#[$field_attribute])*
            #[serde(skip_serializing_if = "crate::schema::is_default")]
            pub $field: $type,
        )*}

        impl $name {
            fn mark_required(schema: &mut schemars::Schema) {
                $crate::schema::require(schema, &[$($($required),+)?]);
            }
        }
    )*};
}

/// Defines types without values that only give a name to a schema, for `#[schemars(with = "...")]` and for routes.
#[macro_export]
macro_rules! schemas {
    ($($(#[$attribute:meta])* $visibility:vis $name:ident $(($generator:ident))? = $schema:tt;)*) => {$(
        $(#[$attribute])*
        $visibility enum $name {}

        impl schemars::JsonSchema for $name {
            fn schema_name() -> std::borrow::Cow<'static, str> {
                stringify!($name).into()
            }

            fn json_schema(_generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
                $(let $generator = _generator;)?
                schemars::json_schema!($schema)
            }
        }
    )*};
}

pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Sets the required fields of a struct's schema. Every other field may be absent or `null`, as the decoder allows.
pub(crate) fn require(schema: &mut Schema, required: &[&str]) {
    let properties = schema.get_mut("properties").and_then(Value::as_object_mut).into_iter().flatten();
    for (_, property) in properties.filter(|(name, _)| !required.contains(&name.as_str())) {
        allow_null(property);
    }

    schema.remove("required");
    if !required.is_empty() {
        schema.insert("required".to_owned(), required.into());
    }
}

/// Allows `null` in place of a value, of the items of a list, and of the values of a map.
fn allow_null(schema: &mut Value) {
    let Some(schema) = schema.as_object_mut() else { return };
    if let Some(reference) = schema.remove("$ref") {
        schema.insert("anyOf".to_owned(), json!([{"$ref": reference}, {"type": "null"}]));
    }
    if let Some(kind @ Value::String(_)) = schema.get_mut("type") {
        *kind = json!([kind, "null"]);
    }
    for key in ["items", "additionalProperties"] {
        schema.get_mut(key).into_iter().for_each(allow_null);
    }
}
