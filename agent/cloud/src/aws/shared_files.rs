//! `~/.aws/config` and `~/.aws/credentials`, as AWS's command line reads them. reqsign's parser refuses indentation and
//! colons, so it gets both files rewritten.

use crate::Error;
use reqsign_core::{Context, FileRead};
use std::collections::BTreeMap;

/// The variable that names each file, and its default.
const PATHS: [(&str, &str); 2] =
    [("AWS_CONFIG_FILE", "~/.aws/config"), ("AWS_SHARED_CREDENTIALS_FILE", "~/.aws/credentials")];

/// An invalid line in an AWS config file. The error does not quote the line, which may hold a secret.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum SyntaxError {
    #[error("line {0} precedes the first section; add one, such as [default]")]
    NoSection(usize),
    #[error("line {0} is neither [SECTION] nor KEY = VALUE; correct or remove it")]
    Line(usize),
}

/// A file reader for reqsign that returns the rewritten AWS files, and any other file unchanged.
#[derive(Debug)]
struct SharedFiles {
    /// The rewritten content of each file, by path.
    rewritten: BTreeMap<String, String>,
    others: Context,
}

impl FileRead for SharedFiles {
    async fn file_read(&self, path: &str) -> reqsign_core::Result<Vec<u8>> {
        match self.rewritten.get(path) {
            Some(text) => Ok(text.clone().into_bytes()),
            None => self.others.file_read(path).await,
        }
    }
}

/// Makes the context read the rewritten files. An invalid one is an error, and reads as empty.
pub(super) async fn install(context: &mut Context) -> Result<(), Error> {
    let mut files = SharedFiles { rewritten: BTreeMap::new(), others: context.clone() };
    let mut result = Ok(());
    for (variable, default) in PATHS {
        let configured = context.env_var(variable);
        let Some(path) = context.expand_home_dir(configured.as_deref().unwrap_or(default)) else { continue };
        let Ok(content) = context.file_read(&path).await else { continue };
        let text = rewrite(&String::from_utf8_lossy(&content)).unwrap_or_else(|error| {
            result = Err(Error::File { path: path.clone().into(), cause: error.to_string() });
            String::new()
        });
        files.rewritten.insert(path, text);
    }

    *context = context.clone().with_file_read(files);
    result
}

/// Rewrites a file for reqsign's parser. As in Python's `configparser`, a line continues a setting only if it is
/// indented further than that setting.
fn rewrite(text: &str) -> Result<String, SyntaxError> {
    let mut rewritten = String::new();
    let mut setting_indent = None;
    for (line, number) in text.trim_start_matches('\u{feff}').lines().zip(1..) {
        let content = line.trim();
        if content.is_empty() || content.starts_with(['#', ';']) {
            continue;
        }

        let indent = line.len() - line.trim_start().len();
        if setting_indent.is_some_and(|outer| indent > outer) {
            rewritten += &format!(" {content}\n");
        } else if let Some(section) = section(content) {
            setting_indent = None;
            rewritten += &format!("[{section}]\n");
        } else if rewritten.is_empty() {
            return Err(SyntaxError::NoSection(number));
        } else {
            let setting = content.split_once(['=', ':']).filter(|(key, _)| !key.is_empty() && !key.starts_with('['));
            let (key, value) = setting.ok_or(SyntaxError::Line(number))?;
            setting_indent = Some(indent);
            rewritten += &format!("{key}={value}\n");
        }
    }
    Ok(rewritten)
}

/// The name in a section's header. That of a profile may be quoted.
fn section(line: &str) -> Option<String> {
    let name = line.strip_prefix('[')?.split_once(']')?.0.trim();
    match name.split_once([' ', '\t']) {
        Some(("profile", profile)) => Some(format!("profile {}", profile.trim().trim_matches(['"', '\'']))),
        _ => (!name.is_empty()).then(|| name.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use reqsign_aws_v4::SharedConfig;
    use reqsign_core::StaticEnv;

    #[derive(Debug)]
    struct Home(&'static str, &'static str);

    impl FileRead for Home {
        async fn file_read(&self, path: &str) -> reqsign_core::Result<Vec<u8>> {
            if path == self.0 { Ok(self.1.into()) } else { Err(reqsign_core::Error::unexpected("no such file")) }
        }
    }

    /// The setting `key` of the default profile, or the error.
    async fn setting(path: &'static str, text: &'static str) -> String {
        let environment = StaticEnv { home_dir: Some("/home".into()), ..StaticEnv::default() };
        let mut context = Context::new().with_env(environment).with_file_read(Home(path, text));
        let installed = install(&mut context).await;
        let profile = SharedConfig::new().load(&context).await.unwrap();
        installed.map_or_else(|error| error.to_string(), |()| profile.get("key").unwrap_or_default().to_owned())
    }

    #[tokio::test]
    async fn files_are_read_as_by_the_command_line() {
        for (text, expected) in [
            ("[default]\n  other = 1\n  key = a\n", "a"),
            ("  [default] the first\n\tother = 1\n\n # no = 2\n\tkey = a", "a"),
            ("\u{feff}[default]\r\n   other: 1\r\n key: a=b:c\r\n", "a=b:c"),
            ("[default]\nkey = arn:aws:iam\n", "arn:aws:iam"),
            ("[other]\n  key = b\n  [default]\n    key = a\n", "a"),
            ("[default]\n  key = a\n  s3 =\n    key = nested\n", "a"),
            ("[default]\n  key =\n    nested = 1\n", "\nnested = 1"),
        ] {
            for path in ["/home/.aws/config", "/home/.aws/credentials"] {
                assert_eq!(setting(path, text).await, expected, "{path}: {text:?}");
            }
        }
        assert_eq!(setting("/home/.aws/config", "[profile \"default\"]\nkey = a").await, "a");
    }

    #[tokio::test]
    async fn an_invalid_file_is_named_with_its_line_but_not_quoted() {
        for (text, line) in [("key = secret", 1), ("[default]\n\nsecret", 3), ("[default]\n= secret", 2)] {
            let error = setting("/home/.aws/credentials", text).await;
            assert!(error.contains(&format!("/home/.aws/credentials: line {line} ")), "{error}");
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
