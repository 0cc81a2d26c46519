//! Finds the line and column of an error. Values are parsed without positions, so the file is parsed again after an
//! error.

use super::error::ConfigError;
use super::file;
use super::hcl::{self, Block, Key};
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;

impl Key {
    /// Whether the key's value, in quotes, equals `quoted`.
    fn has_quoted_value(&self, quoted: &str) -> bool {
        format!("{:?}", self.text.as_deref().unwrap_or_default()) == quoted
    }
}

impl ConfigError {
    /// The error with line and column after the name of its file, as far as they can be found.
    pub(crate) fn with_position(self) -> Self {
        let mut positions = Positions::default();
        match self {
            Self::Several(errors) => Self::Several(errors.into_iter().map(|error| positions.add_to(error)).collect()),
            error => positions.add_to(error),
        }
    }
}

/// The text and keys of each file that was searched, and the number of errors so far for each path.
#[derive(Default)]
struct Positions {
    files: BTreeMap<String, (String, Vec<Key>)>,
    seen: BTreeMap<(String, String), usize>,
}

impl Positions {
    fn add_to(&mut self, mut error: ConfigError) -> ConfigError {
        let (file, offset) = match &mut error {
            ConfigError::UnknownKey { file, key, .. } | ConfigError::Twice { file, key, .. } => {
                let offset = self.of_key(file, key, "");
                (file, offset)
            }
            ConfigError::Type { file, key, got: value, .. } | ConfigError::Value { file, key, value, .. } => {
                let offset = self.of_key(file, key, value);
                (file, offset)
            }
            ConfigError::Definition { file, what, problem } => {
                let offset = self.of_definition(file, what, problem);
                (file, offset)
            }
            _ => return error,
        };

        if let Some((at, (text, _))) = offset.zip(self.files.get(file)) {
            let (line, column) = hcl::line_and_column(text, at);
            *file = format!("{file}:{line}:{column}");
        }
        error
    }

    fn keys(&mut self, file: &str) -> &[Key] {
        let (_, keys) = self.files.entry(file.to_owned()).or_insert_with(|| {
            let text = file::text(Path::new(file)).unwrap_or_default();
            let keys = hcl::keys(&text);
            (text, keys)
        });
        keys
    }

    /// The offset of a key. If it occurs several times, occurrences whose value is quoted in `message` are preferred,
    /// and successive errors get successive occurrences.
    fn of_key(&mut self, file: &str, path: &str, message: &str) -> Option<usize> {
        let path = path.to_lowercase();
        let seen = self.seen.entry((file.to_owned(), path.clone())).or_default();
        let number = std::mem::replace(seen, *seen + 1);
        let has_value = |key: &&Key| match &key.text {
            Some(text) => message.contains(&format!("{text:?}")),
            None => !message.contains('"'),
        };
        let keys = self.keys(file);
        let found: Vec<&Key> = keys.iter().filter(|key| key.path == path).collect();
        let matching: Vec<&Key> = found.iter().copied().filter(has_value).collect();
        let candidates = if matching.is_empty() { found } else { matching };
        candidates.get(number).or_else(|| candidates.last()).map(|key| key.at)
    }

    /// The offset of an error in a definition: that of the faulty key, or else of the innermost definition.
    fn of_definition(&mut self, file: &str, what: &str, problem: &str) -> Option<usize> {
        let keys = self.keys(file);
        let message = format!("{what}: {problem}");
        let mut parts = message.split(": ").peekable();

        let mut at = None;
        let mut within = 0..keys.len();
        let mut path = String::new();
        while let Some((kind, name)) = parts.peek().and_then(|part| part.split_once(' '))
            && let Some((key, block)) = definition(keys, within.clone(), &format!("{path}{kind}"), name)
        {
            let named = names(keys, key, block).find(|key| key.has_quoted_value(name));
            at = Some(named.map_or(block.at, |key| key.at));
            within = block.keys.clone();
            path = format!("{}.", key.path);
            parts.next();
        }

        let field = parts.find(|part| !part.contains(' ')).unwrap_or_default().to_lowercase();
        let of_field = |key: &&Key| !field.is_empty() && key.path.ends_with(&format!(".{field}"));
        let inner = at.and_then(|_| keys[within].iter().find(of_field));
        inner.map(|key| key.at).or(at)
    }
}

/// A definition among these keys, by its name in quotes or its number.
fn definition<'a>(keys: &'a [Key], within: Range<usize>, path: &str, name: &str) -> Option<(&'a Key, &'a Block)> {
    let defines = |key: &&Key| key.path.strip_prefix(path).is_some_and(|rest| matches!(rest, "" | "s"));
    let blocks = |key: &'a Key| key.blocks.iter().map(move |block| (key, block));
    let mut found = keys[within].iter().filter(defines).flat_map(blocks);
    match name.parse::<usize>() {
        Ok(number) => found.nth(number.checked_sub(1)?),
        Err(_) => found.find(|(key, block)| names(keys, key, block).any(|key| key.has_quoted_value(name))),
    }
}

/// The keys that give a definition its id and its name.
fn names<'a>(keys: &'a [Key], of: &'a Key, block: &Block) -> impl Iterator<Item = &'a Key> {
    keys[block.keys.clone()].iter().filter(|key| {
        let own = key.path.strip_prefix(of.path.as_str()).and_then(|rest| rest.strip_prefix('.'));
        own.is_some_and(|own| matches!(own.replace('_', "").as_str(), "id" | "checkid" | "name"))
    })
}
