//! Where in a file an error is. Values are read without their places, so the file is searched when there is an error.

use super::error::ConfigError;
use super::file;
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;

/// Maximum depth to which blocks and lists are followed.
const DEPTH_MAX: u32 = 64;

/// A key as a file has it.
#[derive(Debug)]
struct Key {
    /// With the blocks that it is in, in lower case: `service.check.interval`.
    path: String,
    line: usize,
    column: usize,
    /// Its value, if that is a text.
    text: Option<String>,
    /// The blocks that its value consists of.
    blocks: Vec<Block>,
}

impl Key {
    /// Whether its value is this text in quotes.
    fn says(&self, quoted: &str) -> bool {
        format!("{:?}", self.text.as_deref().unwrap_or_default()) == quoted
    }
}

/// What stands in one pair of braces.
#[derive(Debug)]
struct Block {
    line: usize,
    column: usize,
    keys: Range<usize>,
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

/// The keys of each file that was searched, and how often each path was asked for.
#[derive(Default)]
struct Places {
    files: BTreeMap<String, Vec<Key>>,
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
        if let Some((line, column)) = place {
            *file = format!("{file}:{line}:{column}");
        }
        error
    }

    fn keys(&mut self, file: &str) -> &[Key] {
        self.files.entry(file.to_owned()).or_insert_with(|| {
            let text = file::text(Path::new(file)).unwrap_or_default();
            Scanner::keys(&text)
        })
    }

    /// A key, which may occur several times, of which an error says something about its value. Equal errors are about one
    /// occurrence after the other.
    fn of_key(&mut self, file: &str, path: &str, said: &str) -> Option<(usize, usize)> {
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
        let at = among.get(number).or_else(|| among.last())?;
        Some((at.line, at.column))
    }

    /// The key that the problem is about, or else the definition, which may be that of a check in a service.
    fn of_definition(&mut self, file: &str, what: &str, problem: &str) -> Option<(usize, usize)> {
        let keys = self.keys(file);
        let said = format!("{what}: {problem}");
        let mut parts = said.split(": ").peekable();
        let (mut at, mut within, mut path) = (None, 0..keys.len(), String::new());
        while let Some((kind, name)) = parts.peek().and_then(|part| part.split_once(' '))
            && let Some((key, block)) = definition(keys, within.clone(), &format!("{path}{kind}"), name)
        {
            let named = names(keys, key, block).find(|key| key.says(name));
            at = Some(named.map_or((block.line, block.column), |key| (key.line, key.column)));
            (within, path) = (block.keys.clone(), format!("{}.", key.path));
            parts.next();
        }
        let field = parts.find(|part| !part.contains(' ')).unwrap_or_default().to_lowercase();
        let of_field = |key: &&Key| !field.is_empty() && key.path.ends_with(&format!(".{field}"));
        let inner = at.and_then(|_| keys[within].iter().find(of_field));
        inner.map(|key| (key.line, key.column)).or(at)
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

/// Finds the keys of a file that was parsed before, so that it need not be strict.
struct Scanner<'a> {
    rest: &'a str,
    line: usize,
    column: usize,
    keys: Vec<Key>,
}

impl<'a> Scanner<'a> {
    fn keys(text: &'a str) -> Vec<Key> {
        let mut scanner = Self { rest: text, line: 1, column: 1, keys: Vec::new() };
        scanner.skip();
        if scanner.rest.starts_with('{') {
            scanner.next();
        }
        scanner.body("", 0);
        scanner.keys
    }

    fn next(&mut self) -> Option<char> {
        let next = self.rest.chars().next()?;
        self.rest = &self.rest[next.len_utf8()..];
        (self.line, self.column) = if next == '\n' { (self.line + 1, 1) } else { (self.line, self.column + 1) };
        Some(next)
    }

    fn pass(&mut self, text: &str) {
        for _ in text.chars() {
            self.next();
        }
    }

    /// Passes blanks, commas and comments.
    fn skip(&mut self) {
        loop {
            let rest = self.rest;
            let comment = if rest.starts_with('#') || rest.starts_with("//") {
                rest.lines().next()
            } else if rest.starts_with("/*") {
                rest.find("*/").map(|end| &rest[..end + 2])
            } else {
                None
            };
            match (comment, rest.chars().next()) {
                (Some(comment), _) => self.pass(comment),
                (None, Some(c)) if c.is_whitespace() || c == ',' => {
                    self.next();
                }
                _ => return,
            }
        }
    }

    fn word(&mut self) -> Option<String> {
        if !self.rest.starts_with('"') {
            let end = self.rest.find(|c: char| !(c.is_alphanumeric() || "_-.+".contains(c))).unwrap_or(self.rest.len());
            let word = &self.rest[..end];
            self.pass(word);
            return (!word.is_empty()).then(|| word.to_owned());
        }
        self.next();
        let mut text = String::new();
        loop {
            match self.next()? {
                '"' => return Some(text),
                '\\' => text.extend(self.next()),
                c => text.push(c),
            }
        }
    }

    fn body(&mut self, path: &str, depth: u32) {
        if depth > DEPTH_MAX {
            return;
        }
        loop {
            self.skip();
            let (line, column) = (self.line, self.column);
            if self.rest.starts_with('}') {
                self.next();
                break;
            }
            let Some(word) = self.word() else { break };
            let path = if path.is_empty() { word.to_lowercase() } else { format!("{path}.{}", word.to_lowercase()) };
            let own = self.keys.len();
            self.keys.push(Key { path: path.clone(), line, column, text: None, blocks: Vec::new() });
            self.skip();
            while self.rest.starts_with('"') {
                // The label of a block.
                self.word();
                self.skip();
            }
            if self.rest.starts_with(['=', ':']) {
                self.next();
                self.skip();
            }
            self.keys[own].text = self.value(own, (line, column), depth + 1);
        }
    }

    /// Passes a value of a key. Returns it if it is a text.
    fn value(&mut self, own: usize, (line, column): (usize, usize), depth: u32) -> Option<String> {
        match self.rest.chars().next()? {
            '{' => {
                self.next();
                let (begin, path) = (self.keys.len(), self.keys[own].path.clone());
                self.body(&path, depth);
                let keys = begin..self.keys.len();
                self.keys[own].blocks.push(Block { line, column, keys });
                None
            }
            '[' => {
                self.next();
                self.skip();
                while !self.rest.is_empty() && !self.rest.starts_with(']') && depth <= DEPTH_MAX {
                    let before = self.rest.len();
                    self.value(own, (self.line, self.column), depth + 1);
                    self.skip();
                    if self.rest.len() == before {
                        return None;
                    }
                }
                self.next();
                None
            }
            '<' => {
                let text = self.rest;
                let mark = text.lines().next()?.trim_start_matches(['<', '-']).trim();
                let end = text.lines().skip(1).position(|line| line.trim() == mark)?;
                text.split_inclusive('\n').take(end + 2).for_each(|line| self.pass(line));
                None
            }
            '"' => self.word(),
            _ => {
                self.word();
                None
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_found_in_both_formats() {
        let hcl = "# a\nports { http = 1 }\nservice \"x\" {\n  name = \"web\" # b\n  tags = [\"a\", { b = 1 }]\n}\nl = <<E\nx = 1\nE\nz = 2\n";
        let json = "{\"ports\": {\"http\": 1},\n \"service\": [{\"name\": \"web\"}, {\"name\": \"a\\\"b\"}]}";
        let told = |text| {
            Scanner::keys(text)
                .iter()
                .map(|key| format!("{} {}:{}", key.path, key.line, key.column))
                .collect::<Vec<_>>()
        };
        assert_eq!(
            told(hcl),
            [
                "ports 2:1",
                "ports.http 2:9",
                "service 3:1",
                "service.name 4:3",
                "service.tags 5:3",
                "service.tags.b 5:18",
                "l 7:1",
                "z 10:1"
            ]
        );
        assert_eq!(
            told(json),
            ["ports 1:2", "ports.http 1:12", "service 2:2", "service.name 2:15", "service.name 2:32"]
        );
        assert_eq!(Scanner::keys(json)[2].blocks.len(), 2);
        assert_eq!(Scanner::keys(json)[4].text.as_deref(), Some("a\"b"));
    }
}
