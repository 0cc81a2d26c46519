//! Finds the line and column of an error. Values are parsed without positions, so the file is parsed again after an
//! error.

use super::error::ConfigError;
use super::file;
use super::hcl::{self, Block, Key};
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;

impl Key {
    /// Whether its value is this text in quotes.
    fn says(&self, quoted: &str) -> bool {
        format!("{:?}", self.text.as_deref().unwrap_or_default()) == quoted
    }
}

impl ConfigError {
    /// The error with line and column after the name of its file, as far as they can be found.
    pub(crate) fn placed(self) -> Self {
        let mut places = Places::default();
        match self {
            Self::Several(errors) => Self::Several(errors.into_iter().map(|error| places.add_to(error)).collect()),
            error => places.add_to(error),
        }
    }
}

/// The text and keys of each file that was searched, and the number of errors so far for each path.
#[derive(Default)]
struct Places {
    files: BTreeMap<String, (String, Vec<Key>)>,
    asked: BTreeMap<(String, String), usize>,
}

impl Places {
    fn add_to(&mut self, mut error: ConfigError) -> ConfigError {
        let (file, place) = match &mut error {
            ConfigError::UnknownKey { file, key, .. } | ConfigError::Twice { file, key, .. } => {
                let place = self.of_key(file, key, "");
                (file, place)
            }
            ConfigError::Type { file, key, got: value, .. } | ConfigError::Value { file, key, value, .. } => {
                let place = self.of_key(file, key, value);
                (file, place)
            }
            ConfigError::Definition { file, what, problem } => {
                let place = self.of_definition(file, what, problem);
                (file, place)
            }
            _ => return error,
        };
        if let Some((at, (text, _))) = place.zip(self.files.get(file)) {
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
    fn of_key(&mut self, file: &str, path: &str, said: &str) -> Option<usize> {
        let path = path.to_lowercase();
        let asked = self.asked.entry((file.to_owned(), path.clone())).or_default();
        let number = std::mem::replace(asked, *asked + 1);
        let meant = |key: &&Key| match &key.text {
            Some(text) => said.contains(&format!("{text:?}")),
            None => !said.contains('"'),
        };
        let keys = self.keys(file);
        let found: Vec<&Key> = keys.iter().filter(|key| key.path == path).collect();
        let fitting: Vec<&Key> = found.iter().copied().filter(meant).collect();
        let among = if fitting.is_empty() { found } else { fitting };
        among.get(number).or_else(|| among.last()).map(|key| key.at)
    }

    /// The key that the problem is about, or else the definition, which may be that of a check in a service.
    fn of_definition(&mut self, file: &str, what: &str, problem: &str) -> Option<usize> {
        let keys = self.keys(file);
        let said = format!("{what}: {problem}");
        let mut parts = said.split(": ").peekable();
        let mut at = None;
        let mut within = 0..keys.len();
        let mut path = String::new();
        while let Some((kind, name)) = parts.peek().and_then(|part| part.split_once(' '))
            && let Some((key, block)) = definition(keys, within.clone(), &format!("{path}{kind}"), name)
        {
            let named = names(keys, key, block).find(|key| key.says(name));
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
        Err(_) => found.find(|(key, block)| names(keys, key, block).any(|key| key.says(name))),
    }
}

/// The keys that give a definition its id and its name.
fn names<'a>(keys: &'a [Key], of: &'a Key, block: &Block) -> impl Iterator<Item = &'a Key> {
    keys[block.keys.clone()].iter().filter(|key| {
        let own = key.path.strip_prefix(of.path.as_str()).and_then(|rest| rest.strip_prefix('.'));
        own.is_some_and(|own| matches!(own.replace('_', "").as_str(), "id" | "checkid" | "name"))
    })
}
