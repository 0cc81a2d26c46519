//! Removes credentials from text that is logged, published or printed.

/// Arguments of a cloud provider that are never secret.
const PUBLIC_ARGUMENTS: [&str; 7] = ["provider", "region", "tag_key", "tag_value", "service", "domain", "timeout"];

/// A URL with `***` for its password. The URL may be invalid, since that is when errors quote it.
pub fn url(url: &str) -> String {
    let start = url.find("://").map_or(0, |scheme| scheme + 3);
    let rest = &url[start..];
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();

    // An unescaped delimiter in a password ends the authority early, with a port that is no number.
    let cut_short =
        !authority.starts_with('[') && authority.split_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_err());
    let end = authority.rfind('@').or_else(|| if cut_short { rest.rfind('@') } else { None });

    let is_http = url.starts_with("http");
    match (authority.find(':'), end) {
        // Without a password, the user is an API key.
        (colon, Some(end)) if is_http && colon.is_none_or(|colon| colon + 1 >= end) => {
            format!("{}***{}", &url[..start], &rest[end..])
        }
        (Some(colon), Some(end)) if colon < end => format!("{}:***{}", &url[..start + colon], &rest[end..]),
        _ => url.to_owned(),
    }
}

/// A text without the passwords of the URLs in it.
pub fn urls(text: &str) -> String {
    let words = text.split_inclusive(|c: char| c.is_whitespace() || c == '"');
    words.map(|word| if word.contains("://") { url(word) } else { word.to_owned() }).collect()
}

/// An entry of `retry_join` without the arguments of its program, or the credentials of its provider.
pub fn join_entry(entry: &str) -> String {
    if let Some(command) = entry.strip_prefix("exec=") {
        return format!("exec={}", command.split_whitespace().next().unwrap_or_default());
    }
    if !entry.contains('=') {
        return url(entry);
    }

    // After a quote or a detached `=`, a word may be part of a value.
    let mut ambiguous = false;
    let arguments = entry.split_whitespace().map(|word| {
        let argument = if ambiguous { None } else { word.split_once('=') };
        ambiguous |= word.contains(['"', '\'', '\\']) || argument.is_none_or(|(_, value)| value.is_empty());
        match argument {
            Some((name, _)) if PUBLIC_ARGUMENTS.contains(&name) => word.to_owned(),
            Some((name, _)) => format!("{name}=hidden"),
            None => "hidden".to_owned(),
        }
    });
    arguments.collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_removed_from_valid_and_invalid_urls() {
        for password in ["secret", "123", "a@b", "a:b", "a/b", "a#b", "a b", "é"] {
            assert_eq!(url(&format!("http://u:{password}@h:1/x")), "http://u:***@h:1/x");
            assert_eq!(url(&format!("u:{password}@h")), "u:***@h");
        }
        for user in ["key", "key:"] {
            assert_eq!(url(&format!("https://{user}@h:1/x")), "https://***@h:1/x");
        }
        for plain in ["http://h:80/a@b", "http://[::1]/a@b", "mysql://u@h:1", "unix:///a:b@c", ""] {
            assert_eq!(url(plain), plain);
        }
        assert_eq!(urls(r#"a:b@c ["x://u:p@h","y://:p@h"]"#), r#"a:b@c ["x://u:***@h","y://:***@h"]"#);
    }

    #[test]
    fn join_entries_keep_only_what_is_public() {
        for (entry, expected) in [
            ("[::1]:8301", "[::1]:8301"),
            ("exec=members --token x", "exec=members"),
            ("provider=os password=x region=a", "provider=os password=hidden region=a"),
            ("provider=os password=\"x y=z\"", "provider=os password=hidden hidden"),
            ("provider=os password= eA==", "provider=os password=hidden hidden"),
        ] {
            assert_eq!(join_entry(entry), expected);
        }
    }
}
