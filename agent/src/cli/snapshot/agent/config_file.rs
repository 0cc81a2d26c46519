//! Reads the `snapshot_agent` block of configuration files. The rest of a file is ignored, so that the saver can share
//! the agent's directory.

use lictor_config::{ConfigError, file};
use serde_json::Value;
use std::path::Path;

pub(super) struct Block {
    pub(super) file: String,
    /// Keys such as `snapshot.retain`, with their values.
    pub(super) values: Vec<(String, String)>,
}

pub(super) fn blocks(paths: &[String], warnings: &mut Vec<String>) -> Result<Vec<Block>, ConfigError> {
    let mut blocks = Vec::new();
    for path in paths {
        for (path, format) in file::list(Path::new(path), None, warnings)? {
            let (file, content) = file::read(&path, format, warnings)?;
            if let Some(block) = content.get("snapshot_agent") {
                let mut values = Vec::new();
                flatten("", block, &mut values);
                blocks.push(Block { file, values });
            }
        }
    }
    Ok(blocks)
}

/// Appends the values below `key` with dotted keys, except empty values and disabled storage options, which fill
/// Consul's sample configuration. The parser has limited the depth of the recursion.
fn flatten(key: &str, value: &Value, values: &mut Vec<(String, String)>) {
    match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                flatten(format!("{key}.{name}").trim_start_matches('.'), value, values);
            }
        }
        Value::Array(items) => items.iter().for_each(|item| flatten(key, item, values)),
        Value::Null => {}
        Value::Bool(false) if key.contains("_storage.") => {}
        Value::String(text) => values.extend((!text.is_empty()).then(|| (key.to_owned(), text.clone()))),
        Value::Bool(_) | Value::Number(_) => values.push((key.to_owned(), value.to_string())),
    }
}
