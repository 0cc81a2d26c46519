//! A parser for HCL version 1, the language of Consul's configuration files. The result is a JSON value.
//!
//! This is not HCL 2 (Terraform's later language, which `hcl-rs` reads). HCL 2 refuses `"server" = true`, quoted keys
//! inside blocks (`response_headers { "X-Frame-Options" = "deny" }`) and several settings on one line, all of which
//! Consul accepts and its documentation shows. Interpolations are kept as written; nothing is evaluated.
//!
//! The nesting depth of the input is limited, and errors have a line and a column.

use super::tree::{self, Repeated};
use serde_json::{Map, Number, Value};
use std::ops::Range;

/// Maximum nesting depth. It limits the recursion, and is far above that of any real configuration.
const DEPTH_MAX: u32 = 64;

/// A syntax error with its position. Lines and columns count from 1, columns in characters.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{line}:{column}: {message}")]
pub(crate) struct HclError {
    pub line: usize,
    pub column: usize,
    pub message: String,
}

/// Limits on the input of the parser.
#[derive(Clone, Copy)]
pub(crate) struct Limits {
    /// Maximum number of blocks, labels and lists, which take far more memory than their text.
    pub containers: usize,
    /// Maximum number of values.
    pub values: usize,
    /// Whether an unclosed `${` may continue past the line and swallow the following keys, as in Consul.
    pub allows_open_interpolation: bool,
}

impl Limits {
    pub(crate) const NONE: Self = Self { containers: usize::MAX, values: usize::MAX, allows_open_interpolation: true };
}

/// Parses a whole file.
///
/// # Errors
/// [`HclError`] at the first syntax error.
pub(crate) fn parse(text: &str, repeated: &mut Repeated, limits: Limits) -> Result<Map<String, Value>, HclError> {
    let mut parser = Parser { text, at: 0, repeated, limits, is_json: false, outline: None };
    parser.body(false, 0).map_err(|OffsetError { at, message }| {
        let (line, column) = line_and_column(text, at);
        HclError { line, column, message }
    })
}

/// The keys of a file in HCL or JSON, in order, up to its first syntax error.
pub(crate) fn keys(text: &str) -> Vec<Key> {
    let is_json = text.trim_start().starts_with('{');
    let repeated = &mut Repeated::new();
    let outline = Some(Outline::default());
    let mut parser = Parser { text, at: 0, repeated, limits: Limits::NONE, is_json, outline };
    // A syntax error only ends the outline.
    let _ =
        if is_json { parser.skip().and_then(|()| parser.value(0)).map(drop) } else { parser.body(false, 0).map(drop) };
    parser.outline.unwrap_or_default().keys
}

/// The position of the byte at this offset.
pub(crate) fn line_and_column(text: &str, at: usize) -> (usize, usize) {
    let before = text.get(..at).unwrap_or(text);
    let line = before.rsplit('\n').next().unwrap_or_default();
    (before.matches('\n').count() + 1, line.chars().count() + 1)
}

/// An occurrence of a key in a file.
#[derive(Debug)]
pub(crate) struct Key {
    /// The key's path with its enclosing blocks, in lower case: `service.check.interval`.
    pub path: String,
    /// Offset in bytes.
    pub at: usize,
    /// The key's value, if that is a string.
    pub text: Option<String>,
    /// The blocks that its value consists of.
    pub blocks: Vec<Block>,
}

/// The content of one pair of braces.
#[derive(Debug)]
pub(crate) struct Block {
    /// The byte offset of the block's key, or of its opening brace if the block is in a list.
    pub at: usize,
    /// Indexes of the keys inside, at any depth.
    pub keys: Range<usize>,
}

/// Records the keys while a file is parsed.
#[derive(Default)]
struct Outline {
    keys: Vec<Key>,
    /// Indexes of the keys whose values are being read, outermost first.
    open: Vec<usize>,
}

impl Outline {
    fn open(&mut self, name: &str, at: usize) {
        let prefix = self.open.last().map(|outer| format!("{}.", self.keys[*outer].path)).unwrap_or_default();
        self.open.push(self.keys.len());
        self.keys.push(Key { path: prefix + &name.to_lowercase(), at, text: None, blocks: Vec::new() });
    }

    fn add_block(&mut self, at: usize, first_key: usize) {
        let keys = first_key..self.keys.len();
        if let Some(&owner) = self.open.last() {
            self.keys[owner].blocks.push(Block { at, keys });
        }
    }

    fn close(&mut self, value: &Value) {
        if let Some(own) = self.open.pop() {
            self.keys[own].text = value.as_str().map(str::to_owned);
        }
    }
}

/// An error whose position is not yet translated into line and column.
struct OffsetError {
    at: usize,
    message: String,
}

fn error_at<T>(at: usize, message: impl Into<String>) -> Result<T, OffsetError> {
    Err(OffsetError { at, message: message.into() })
}

struct Parser<'a, 'b> {
    text: &'a str,
    at: usize,
    repeated: &'b mut Repeated,
    /// What remains of the limits.
    limits: Limits,
    /// Whether the text is JSON, which is parsed as HCL except for its strings.
    is_json: bool,
    outline: Option<Outline>,
}

impl<'a> Parser<'a, '_> {
    fn error<T>(&self, message: impl Into<String>) -> Result<T, OffsetError> {
        error_at(self.at, message)
    }

    fn count(&mut self, containers: usize) -> Result<(), OffsetError> {
        let Some(left) = self.limits.containers.checked_sub(containers) else {
            return self.error("too many blocks and lists; split the text");
        };
        self.limits.containers = left;
        Ok(())
    }

    fn rest(&self) -> &'a str {
        self.text.get(self.at..).unwrap_or_default()
    }

    fn peek(&self) -> Option<char> {
        self.rest().chars().next()
    }

    fn next(&mut self) -> Option<char> {
        let found = self.peek()?;
        self.at += found.len_utf8();
        Some(found)
    }

    fn take(&mut self, wanted: char) -> bool {
        let found = self.peek() == Some(wanted);
        if found {
            self.at += wanted.len_utf8();
        }
        found
    }

    fn take_while(&mut self, wanted: impl Fn(char) -> bool) -> &'a str {
        let rest = self.rest();
        let length = rest.find(|c| !wanted(c)).unwrap_or(rest.len());
        self.at += length;
        &rest[..length]
    }

    /// Skips blanks and comments: `#`, `//` and `/* */`.
    fn skip(&mut self) -> Result<(), OffsetError> {
        loop {
            self.take_while(char::is_whitespace);
            let rest = self.rest();
            if rest.starts_with('#') || rest.starts_with("//") {
                self.take_while(|c| c != '\n');
            } else if rest.starts_with("/*") {
                match rest.find("*/") {
                    Some(end) => self.at += end + 2,
                    None => return self.error("this comment has no end; close it with */"),
                }
            } else {
                return Ok(());
            }
        }
    }

    /// The content of an object or of the whole file.
    fn body(&mut self, braced: bool, depth: u32) -> Result<Map<String, Value>, OffsetError> {
        if depth > DEPTH_MAX {
            return self.error(format!("nested deeper than {DEPTH_MAX} levels"));
        }
        self.count(1)?;

        let mut found = Map::new();
        loop {
            self.skip()?;
            match self.peek() {
                None if braced => return self.error("this block has no end; a closing } is missing"),
                None => return Ok(found),
                Some('}') if braced => {
                    self.at += 1;
                    return Ok(found);
                }
                Some('}') => return self.error("a closing } that nothing opened"),
                Some(_) => {}
            }

            let (key, value) = self.item(depth)?;
            tree::insert(&mut found, key, value, self.repeated);
            self.skip()?;
            self.take(',');
        }
    }

    /// `key = value`, `key { … }` or `key "label" { … }`.
    fn item(&mut self, depth: u32) -> Result<(String, Value), OffsetError> {
        let at = self.at;
        let key = self.key()?;
        if let Some(outline) = &mut self.outline {
            outline.open(&key, at);
        }
        let value = self.after_key(&key, at, depth).map_err(|error| match key == crate::notify::KEY {
            // Other messages quote the text, which may be a URL or a header.
            true => OffsetError { message: "expected KEY = VALUE, with texts in quotes".to_owned(), ..error },
            false => error,
        })?;
        if let Some(outline) = &mut self.outline {
            outline.close(&value);
        }
        Ok((key, value))
    }

    fn after_key(&mut self, key: &str, key_at: usize, depth: u32) -> Result<Value, OffsetError> {
        let mut labels = Vec::new();
        loop {
            self.skip()?;
            match self.peek() {
                Some('=' | ':') if labels.is_empty() => {
                    self.at += 1;
                    self.skip()?;
                    if self.peek() == Some('{') {
                        break;
                    }
                    return self.value(depth);
                }
                Some('{') => break,
                Some(_) if labels.len() < 8 => labels.push(self.key().map_err(|error| OffsetError {
                    at: error.at,
                    message: format!("after \"{key}\" comes = and a value, or a block in braces"),
                })?),
                _ => return self.error(format!("after \"{key}\" comes = and a value, or a block in braces")),
            }
        }

        self.count(labels.len())?;
        let inner = self.block(key_at, depth)?;
        let wrap = |value, label| Value::Object(Map::from_iter([(label, value)]));
        Ok(labels.into_iter().rev().fold(inner, wrap))
    }

    /// Parses a block in braces. `at` is the offset that errors about the block will report.
    fn block(&mut self, at: usize, depth: u32) -> Result<Value, OffsetError> {
        self.at += 1;
        let first_key = self.outline.as_ref().map_or(0, |outline| outline.keys.len());
        let content = self.body(true, depth + 1)?;
        if let Some(outline) = &mut self.outline {
            outline.add_block(at, first_key);
        }
        Ok(Value::Object(content))
    }

    fn key(&mut self) -> Result<String, OffsetError> {
        if self.peek() == Some('"') {
            return self.string();
        }
        let start = |c: char| c.is_alphabetic() || c == '_';
        if !self.peek().is_some_and(start) {
            let got =
                self.peek().map_or_else(|| "the end of the file".to_owned(), |c| format!("'{}'", c.escape_debug()));
            return self.error(format!("expected a key, found {got}"));
        }
        Ok(self.take_while(|c| c.is_alphanumeric() || matches!(c, '_' | '-' | '.')).to_owned())
    }

    fn value(&mut self, depth: u32) -> Result<Value, OffsetError> {
        let Some(left) = self.limits.values.checked_sub(1) else {
            return self.error("too many values; split the text");
        };
        self.limits.values = left;

        match self.peek() {
            Some('"') => self.string().map(Value::String),
            Some('{') => self.block(self.at, depth),
            Some('[') => {
                self.at += 1;
                self.list(depth + 1)
            }
            Some('<') => self.heredoc(),
            Some(c) if c.is_ascii_digit() || matches!(c, '-' | '+' | '.') => self.number(),
            Some(c) if c.is_alphabetic() => {
                let start = self.at;
                match self.take_while(|c| c.is_alphanumeric() || matches!(c, '_' | '-' | '.')) {
                    "true" => Ok(Value::Bool(true)),
                    "false" => Ok(Value::Bool(false)),
                    "null" => Ok(Value::Null),
                    word => error_at(start, format!("{word} is not a value; a text is written \"{word}\"")),
                }
            }
            Some(c) => self.error(format!("expected a value, found '{}'", c.escape_debug())),
            None => self.error("expected a value, found the end of the file"),
        }
    }

    fn list(&mut self, depth: u32) -> Result<Value, OffsetError> {
        if depth > DEPTH_MAX {
            return self.error(format!("nested deeper than {DEPTH_MAX} levels"));
        }
        self.count(1)?;
        let mut found = Vec::new();
        loop {
            self.skip()?;
            if self.take(']') {
                return Ok(Value::Array(found));
            }
            if self.peek().is_none() {
                return self.error("this list has no end; a closing ] is missing");
            }
            found.push(self.value(depth)?);
            self.skip()?;
            if !self.take(',') && self.peek() != Some(']') {
                return self.error("expected , or ] after an element of a list");
            }
        }
    }

    fn number(&mut self) -> Result<Value, OffsetError> {
        let start = self.at;
        let word = self.take_while(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '+' | '.'));
        let negative = word.starts_with('-');
        let digits = word.strip_prefix(['-', '+']).unwrap_or(word);
        // Rust's parsers would accept a second sign.
        let digits = if digits.starts_with(['-', '+']) { "" } else { digits };

        let whole = if let Some(hex) = digits.strip_prefix("0x").or_else(|| digits.strip_prefix("0X")) {
            if hex.bytes().all(|b| b.is_ascii_hexdigit()) { i64::from_str_radix(hex, 16).ok() } else { None }
        } else if digits.len() > 1 && digits.starts_with('0') && digits.bytes().all(|b| b.is_ascii_digit()) {
            i64::from_str_radix(digits, 8).ok()
        } else {
            digits.parse::<i64>().ok()
        };

        let value = match whole {
            Some(number) => Some(Number::from(if negative { number.wrapping_neg() } else { number })),
            None => digits.parse::<f64>().ok().and_then(|f| tree::number(if negative { -f } else { f })),
        };
        value.map(Value::Number).ok_or_else(|| OffsetError {
            at: start,
            message: format!("{word} is not a number; a text is written \"{word}\""),
        })
    }

    /// A quoted string. Inside `${ … }` everything is kept as written, including quotes and newlines.
    fn string(&mut self) -> Result<String, OffsetError> {
        if self.is_json {
            return self.json_string();
        }

        let start = self.at;
        self.at += 1;
        let mut out = String::new();
        let mut braces = 0_u32;
        loop {
            let here = self.at;
            let Some(c) = self.next() else {
                return error_at(start, "this text has no end; a closing \" is missing");
            };
            match c {
                '"' if braces == 0 => return Ok(out),
                '\n' if braces == 0 => return error_at(start, "this text does not end on its line; use <<EOF"),
                '\n' if !self.limits.allows_open_interpolation => {
                    return error_at(start, "this text has a ${ that does not end on its line; close it, or use <<EOF");
                }
                '\\' if braces == 0 => out.push(self.escape(here)?),
                '{' if braces > 0 || out.ends_with('$') => {
                    braces += 1;
                    out.push(c);
                }
                '}' => {
                    braces = braces.saturating_sub(1);
                    out.push(c);
                }
                _ => out.push(c),
            }
        }
    }

    fn json_string(&mut self) -> Result<String, OffsetError> {
        let mut strings = serde_json::Deserializer::from_str(self.rest()).into_iter();
        let Some(Ok(text)) = strings.next() else { return self.error("this is no JSON string") };
        self.at += strings.byte_offset();
        Ok(text)
    }

    fn escape(&mut self, start: usize) -> Result<char, OffsetError> {
        let coded = |parser: &mut Self, length: usize, radix: u32| {
            let code = parser.rest().get(..length).and_then(|digits| u32::from_str_radix(digits, radix).ok());
            parser.at += if code.is_some() { length } else { 0 };
            code.and_then(char::from_u32)
        };

        let found = match self.next() {
            Some('a') => Some('\u{7}'),
            Some('b') => Some('\u{8}'),
            Some('f') => Some('\u{c}'),
            Some('n') => Some('\n'),
            Some('r') => Some('\r'),
            Some('t') => Some('\t'),
            Some('v') => Some('\u{b}'),
            Some(c @ ('\\' | '"')) => Some(c),
            Some('x') => coded(self, 2, 16),
            Some('u') => coded(self, 4, 16),
            Some('U') => coded(self, 8, 16),
            Some('0'..='7') => {
                self.at -= 1;
                coded(self, 3, 8)
            }
            _ => None,
        };
        found
            .ok_or_else(|| OffsetError { at: start, message: "unknown escape; a backslash is written \\\\".to_owned() })
    }

    /// `<<EOF` up to a line that is only `EOF`. `<<-EOF` also removes the indentation that all lines share.
    fn heredoc(&mut self) -> Result<Value, OffsetError> {
        let start = self.at;
        let Some(after) = self.rest().strip_prefix("<<") else { return self.error("expected a value, found '<'") };
        self.at += 2;
        let indented = after.starts_with('-');
        self.at += usize::from(indented);

        let mark = self.take_while(|c| c.is_alphanumeric() || c == '_');
        self.take('\r');
        if mark.is_empty() || !self.take('\n') {
            return error_at(start, "a text of several lines begins with <<EOF and a new line");
        }

        let mut lines = Vec::new();
        loop {
            if self.rest().is_empty() {
                return error_at(start, format!("this text has no end; a line {mark} is missing"));
            }
            let line = self.take_while(|c| c != '\n');
            let line = line.strip_suffix('\r').unwrap_or(line);
            if line.trim() == mark {
                break;
            }
            self.take('\n');
            lines.push(line);
        }

        let blanks = |line: &&str| line.len() - line.trim_start_matches([' ', '\t']).len();
        let margin = if indented {
            lines.iter().filter(|line| !line.trim().is_empty()).map(blanks).min().unwrap_or_default()
        } else {
            0
        };
        let text = lines.iter().flat_map(|line| [line.get(margin..).unwrap_or_default(), "\n"]).collect();
        Ok(Value::String(text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::json;

    fn read(text: &str) -> Result<Map<String, Value>, HclError> {
        parse(text, &mut Repeated::new(), Limits::NONE)
    }

    #[track_caller]
    fn check(text: &str, expected: Value) {
        assert_eq!(read(text).map(Value::Object), Ok(expected), "{text}");
    }

    #[track_caller]
    fn check_fault(text: &str, expected: &str) {
        assert_eq!(read(text).expect_err("a fault").to_string(), expected, "{text}");
    }

    #[test]
    fn settings_blocks_and_lists() {
        check("", json!({}));
        check("# only\n// comments\n/* here\n */", json!({}));
        check("a = 1\nb = \"x\" c = true, d = null", json!({"a": 1, "b": "x", "c": true, "d": null}));
        check("ports { http = 8501 dns = -1 }", json!({"ports": {"http": 8501, "dns": -1}}));
        check("\"server\" = true", json!({"server": true}));
        check("h { r { \"X-A\" = \"*\" } }", json!({"h": {"r": {"X-A": "*"}}}));
        check("l = [1, 2.5, [\"a\",], { x = 0x10 },]", json!({"l": [1, 2.5, ["a"], {"x": 16}]}));
        check("m = { a = \"b\", \"c\": \"d\" }", json!({"m": {"a": "b", "c": "d"}}));
        check("s { n = 1 }\ns { n = 2 }\ns = { n = 3 }", json!({"s": [{"n": 1}, {"n": 2}, {"n": 3}]}));
        check("s \"web\" { n = 1 }", json!({"s": {"web": {"n": 1}}}));
        check("a = 1 a = 2", json!({"a": 2}));
    }

    #[test]
    fn texts() {
        check(r#"a = "tab\tquote\" \\ \u00e9 \x41 \101""#, json!({"a": "tab\tquote\" \\ é A A"}));
        check(r#"a = "{{ GetInterfaceIP \"eth0\" }}""#, json!({"a": "{{ GetInterfaceIP \"eth0\" }}"}));
        check(r#"a = "${service.name == "web"}""#, json!({"a": "${service.name == \"web\"}"}));
        check("a = <<EOF\n  two\nlines\nEOF\nb = 1", json!({"a": "  two\nlines\n", "b": 1}));
        check("a = <<-EOF\n    two\n      lines\n    EOF", json!({"a": "two\n  lines\n"}));
        check("a = <<EOF\r\ntwo\r\nlines\r\nEOF\r\n", json!({"a": "two\nlines\n"}));
    }

    #[test]
    fn faults_name_their_place() {
        check_fault("a = 1\nb = = 2", "2:5: expected a value, found '='");
        check_fault("server true", "1:12: after \"server\" comes = and a value, or a block in braces");
        check_fault("a = dc1", "1:5: dc1 is not a value; a text is written \"dc1\"");
        check_fault("é = 1\n  x = \"abc\n", "2:7: this text does not end on its line; use <<EOF");
        check_fault("a {\n b = 1", "2:7: this block has no end; a closing } is missing");
        check_fault("}", "1:1: a closing } that nothing opened");
        check_fault("a = [1 2]", "1:8: expected , or ] after an element of a list");
        check_fault("a = 10s", "1:5: 10s is not a number; a text is written \"10s\"");
        assert!(read(&"a {".repeat(5000)).expect_err("deep").message.contains("nested deeper than 64"));
        assert!(read(&format!("a = {}", "[".repeat(5000))).expect_err("deep").message.contains("nested deeper"));
    }

    #[test]
    fn keys_are_found_in_both_formats() {
        let hcl = "# a\nports { http = 1 }\nservice \"x\" {\n  name = \"web\" # b\n  tags = [\"a\", { b = 1 }]\n}\nl = <<E\nx = 1\nE\nz = 2\n";
        let json =
            "{\"ports\": {\"http\": 1},\n \"service\": [{\"name\": \"${\\/\"}, {\"name\": \"a\\\"b\\ud83d\\ude00\"}]}";
        let places = |text| {
            let place = |key: &Key| {
                let (line, column) = line_and_column(text, key.at);
                format!("{} {line}:{column}", key.path)
            };
            keys(text).iter().map(place).collect::<Vec<_>>().join(", ")
        };
        let expected = "ports 2:1, ports.http 2:9, service 3:1, service.name 4:3, service.tags 5:3, service.tags.b 5:18, \
                        l 7:1, z 10:1";
        assert_eq!(places(hcl), expected);
        assert_eq!(places(json), "ports 1:2, ports.http 1:12, service 2:2, service.name 2:15, service.name 2:33");
        let keys = keys(json);
        let blocks = keys[2].blocks.iter().map(|block| (line_and_column(json, block.at), block.keys.clone()));
        assert_eq!(blocks.collect::<Vec<_>>(), [((2, 14), 3..4), ((2, 32), 4..5)]);
        assert_eq!(keys[4].text.as_deref(), Some("a\"b\u{1f600}"));
    }

    proptest! {
        #[test]
        fn anything_is_read_or_refused(text in "(?s)[a-c_ \n\"'{}\\[\\]=:,.<>#/*$0-9xE\\\\é-]{0,80}") {
            let _ = (read(&text), keys(&text));
        }

        #[test]
        fn bytes_are_read_or_refused(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _ = read(&String::from_utf8_lossy(&bytes));
        }
    }
}
