//! Removes credentials from text that is logged, published or printed.

/// Arguments of a cloud provider that are never secret.
const PUBLIC_ARGUMENTS: [&str; 7] = ["provider", "region", "tag_key", "tag_value", "service", "domain", "timeout"];
/// Parameters of a health check's URL that are never secret.
const PUBLIC_PARAMETERS: [&str; 5] = ["format", "full", "passing", "pretty", "verbose"];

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

/// A URL for the output of a check, which every caller of the service may read. It also has `***` for its user and for the
/// values in its query, since either may be an API key.
pub fn published_url(text: &str) -> String {
    let text = url(text);
    let start = text.find("://").map_or(0, |scheme| scheme + 3);
    let (scheme, rest) = text.split_at(start);
    let rest = rest.find(":***@").map_or(rest, |colon| &rest[colon + 1..]);
    let Some((address, query)) = rest.split_once('?') else { return format!("{scheme}{rest}") };

    let parameters = query.split('&').map(|parameter| match parameter.split_once('=') {
        _ if PUBLIC_PARAMETERS.contains(&parameter.split('=').next().unwrap_or_default()) => parameter.to_owned(),
        Some((name, _)) => format!("{name}=***"),
        None => "***".to_owned(),
    });
    format!("{scheme}{address}?{}", Vec::from_iter(parameters).join("&"))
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
    fn a_published_url_has_neither_a_user_nor_the_values_of_its_query() {
        for (given, expected) in [
            ("https://KEY:x@h/ready", "https://***@h/ready"),
            ("https://KEY@h/ready?api_key=KEY&format=text&KEY", "https://***@h/ready?api_key=***&format=text&***"),
            ("http://h:80/a@b?passing", "http://h:80/a@b?passing"),
        ] {
            assert_eq!(published_url(given), expected);
        }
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
