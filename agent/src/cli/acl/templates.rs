//! Parses the files that list templated policies and the values of their variables.

use super::objects::{TemplatedPolicy, Variables};
use crate::cli::data;
use crate::cli::verb::CommandError;
use lictor_config::file::{DocumentError, labelled, parse_once};
use serde_json::{Map, Value};

#[derive(Debug, thiserror::Error)]
enum FileError {
    #[error(transparent)]
    Syntax(#[from] DocumentError),
    #[error("a template is written TemplatedPolicy \"builtin/service\" {{ Name = \"web\" }}")]
    Shape,
}

/// The templates in a file, or in standard input (`-`).
pub(super) fn in_file(path: &str) -> Result<Vec<TemplatedPolicy>, CommandError> {
    let text = data::text_in_file(path).map_err(CommandError::usage)?;
    read(&text).map_err(|problem| CommandError::Usage(format!("{path}: {problem}")))
}

fn read(text: &str) -> Result<Vec<TemplatedPolicy>, FileError> {
    let mut found = Vec::new();
    for (key, value) in &parse_once(text)? {
        if !key.eq_ignore_ascii_case("TemplatedPolicy") {
            return Err(FileError::Shape);
        }
        for (name, body) in labelled(value).ok_or(FileError::Shape)? {
            let template_variables = variables(body).ok_or(FileError::Shape)?;
            found.push(TemplatedPolicy {
                template_name: name.to_owned(),
                template_variables,
                ..TemplatedPolicy::default()
            });
        }
    }
    Ok(found)
}

/// The variables of a block, if it has any. The outer `None` means that the block is invalid.
fn variables(body: &Map<String, Value>) -> Option<Option<Variables>> {
    match body.iter().collect::<Vec<_>>()[..] {
        [] => Some(None),
        [(key, Value::String(name))] if key.eq_ignore_ascii_case("name") => {
            Some(Some(Variables { name: name.clone() }))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn templates_are_read_in_both_languages() {
        let check = |text: &str, expected: &[(&str, Option<&str>)]| {
            let found = read(text).expect(text);
            let found = found.iter().map(|one| {
                (one.template_name.as_str(), one.template_variables.as_ref().map(|variables| variables.name.as_str()))
            });
            assert_eq!(found.collect::<Vec<_>>(), expected, "{text}");
        };
        let web = ("builtin/service", Some("web"));
        check("", &[]);
        check(r#"TemplatedPolicy "builtin/service" { Name = "web" }"#, &[web]);
        check(r#"{"TemplatedPolicy": {"builtin/service": {"Name": "web"}}}"#, &[web]);
        check(
            r#"TemplatedPolicy "builtin/service" { name = "web" }
               TemplatedPolicy "builtin/service" { name = "api" }
               TemplatedPolicy "builtin/dns" {}"#,
            &[web, ("builtin/service", Some("api")), ("builtin/dns", None)],
        );
    }

    #[test]
    fn what_is_no_template_is_refused() {
        for text in [
            r#"Policy "builtin/service" { Name = "web" }"#,
            r#"TemplatedPolicy = "builtin/service""#,
            r#"TemplatedPolicy "builtin/service" { Names = "web" }"#,
            r#"TemplatedPolicy "builtin/service" { Name = 1 }"#,
        ] {
            assert!(matches!(read(text), Err(FileError::Shape)), "{text}");
        }
        assert!(read("TemplatedPolicy {").expect_err("open").to_string().starts_with("At 1:"));
    }
}
