//! `-format`: output for people or for programs.

use super::verb::{CommandError, Output};
use clap::{Arg, ArgMatches};
use serde::Serialize;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    Pretty,
    Json,
}

/// The flag of every command that shows a table or a list of fields.
pub(crate) fn flag() -> Arg {
    Arg::new("format").long("format").value_name("FORMAT").help("pretty or json").default_value("pretty")
}

impl Format {
    pub(crate) fn read(matches: &ArgMatches) -> Result<Self, CommandError> {
        match matches.get_one::<String>("format").map(String::as_str) {
            Some("json") => Ok(Self::Json),
            Some("pretty") | None => Ok(Self::Pretty),
            Some(other) => Err(CommandError::Usage(format!("-format={other}: there are only pretty and json"))),
        }
    }
}

/// A value as indented JSON, with the names of the API.
pub(crate) fn json<T: Serialize + ?Sized>(value: &T) -> Output {
    let text = serde_json::to_string_pretty(value).expect("a value with text for keys, in memory");
    Output::line(text)
}

/// Lays out valid JSON with one value on each line. Unlike a `Value`, this keeps the order of the fields.
pub(crate) fn indented(json: &str, indent: &str) -> String {
    let mut out = String::new();
    let mut depth = 0_usize;
    let mut in_string = false;
    let mut is_escaped = false;
    let mut was_opened = false;
    let new_line = |out: &mut String, depth: usize| {
        out.push('\n');
        out.push_str(&indent.repeat(depth));
    };

    for c in json.chars() {
        if in_string {
            out.push(c);
            in_string = is_escaped || c != '"';
            is_escaped = !is_escaped && c == '\\';
            continue;
        }
        if c.is_ascii_whitespace() {
            continue;
        }

        let closes = matches!(c, '}' | ']');
        depth = depth.saturating_sub(closes.into());
        // An empty object or list stays on its line.
        if closes != std::mem::take(&mut was_opened) {
            new_line(&mut out, depth);
        }

        out.push(c);
        match c {
            '"' => in_string = true,
            '{' | '[' => {
                depth += 1;
                was_opened = true;
            }
            ',' => new_line(&mut out, depth),
            ':' => out.push(' '),
            _ => {}
        }
    }
    out
}

#[cfg(test)]
mod tests {
    #[test]
    fn indenting_keeps_the_order_and_the_strings() {
        let json = r#"{"b": [1,{}], "a":"x, \"{\\","c":[ ]}"#;
        let expected = "{\n\t\"b\": [\n\t\t1,\n\t\t{}\n\t],\n\t\"a\": \"x, \\\"{\\\\\",\n\t\"c\": []\n}";
        assert_eq!(super::indented(json, "\t"), expected);
    }
}
