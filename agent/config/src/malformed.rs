//! Malformed configuration: see `lictor_agent::malformed`.

use super::tree::Repeated;
use super::{AgentArgs, Host, encoding, file, hcl, load};
use lictor_base::malformed::{Verdict, assert_round_trip};
use serde_json::{Map, Value};

/// Fuzzes the HCL parser. There is no round trip, because lictor does not write HCL.
pub fn hcl(bytes: &[u8]) -> Verdict {
    let text = encoding::decode(bytes).map_err(|error| error.to_string())?;
    hcl::parse(&text, &mut Repeated::new(), hcl::Limits::NONE).map(drop).map_err(|error| error.to_string())
}

/// Fuzzes the parser of JSON files.
pub fn json(bytes: &[u8]) -> Verdict {
    let text = encoding::decode(bytes).map_err(|error| error.to_string())?;
    let read = |text: &str| file::parse("malformed.json", text, file::Format::Json, &mut Vec::new());
    let map = read(&text).map_err(|error| error.to_string())?;
    assert_round_trip(
        &without_fractions(map),
        |map| Value::Object(map.clone()).to_string(),
        |bytes| read(str::from_utf8(bytes).expect("JSON is text")).map(without_fractions),
    );
    Ok(())
}

/// Removes fractions: parsing them does not preserve every digit.
fn without_fractions(map: Map<String, Value>) -> Map<String, Value> {
    fn plain(value: Value) -> Value {
        match value {
            Value::Number(number) if number.is_f64() => Value::Null,
            Value::Array(list) => list.into_iter().map(plain).collect(),
            Value::Object(map) => Value::Object(without_fractions(map)),
            other => other,
        }
    }
    map.into_iter().map(|(key, value)| (key, plain(value))).collect()
}

/// Fuzzes a whole configuration with a data directory: schema, rules, addresses and definitions.
pub fn file(bytes: &[u8]) -> Verdict {
    let text = str::from_utf8(bytes).map_err(|error| error.to_string())?;
    let host = Host::new("box", &[("lo", [127, 0, 0, 1].into()), ("eth0", [10, 0, 0, 7].into())]);
    let fragments = vec!["data_dir = \"/nowhere\"".to_owned(), text.to_owned()];
    let args = AgentArgs { fragments, ..AgentArgs::default() };
    let resolved = load(&args, &host).map_err(|error| error.to_string())?;
    assert!(!resolved.node_name.is_empty() && !resolved.datacenter.is_empty(), "an agent has a name and a place");
    assert!(resolved.warnings.iter().all(|warning| !warning.is_empty()), "a warning says something");
    Ok(())
}
