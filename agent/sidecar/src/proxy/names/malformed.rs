//! Malformed targets of requests: see `lictor_agent::malformed`.

use super::target::{Target, TargetParser, protocol, to_origin_form};
use http::{Method, Request, header};
use lictor_base::malformed::Verdict;

/// Fuzz target for `METHOD TARGET [HOST]`. Checks that only names in the domain are services, and that `Host` alone
/// never leads to another host.
pub fn target(bytes: &[u8]) -> Verdict {
    let early = protocol(&bytes[..bytes.len() / 2]);
    assert!(early.is_none() || early == protocol(bytes), "the protocol of a tunnel depends on how its bytes arrive");

    let mut words = bytes.trim_ascii_end().splitn(3, |byte| *byte == b' ');
    let mut request = Request::builder().method(words.next().unwrap_or_default()).uri(words.next().unwrap_or_default());
    if let Some(host) = words.next() {
        request = request.header(header::HOST, host);
    }
    let (mut head, ()) = request.body(()).map_err(|error| error.to_string())?.into_parts();
    let parser = TargetParser::new(&[], vec![4140], false).map_err(|error| error.to_string())?;
    let text = String::from_utf8_lossy(bytes).to_ascii_lowercase();
    match parser.parse(&head).map_err(|rejection| rejection.reason)? {
        Target::Service(name, port) => {
            assert!(text.contains(".service.") && text.contains(".consul") && text.contains(&name.service));
            assert!(!name.service.is_empty() && !name.service.contains(['.', '/']) && port != Some(0));
        }
        Target::Host(address) => {
            assert!(head.uri.host().is_some_and(|host| host.to_ascii_lowercase().contains(&address.host)));
            assert!(!address.host.is_empty() && address.port != 0);
        }
    }
    if head.method != Method::CONNECT {
        let before = head.uri.clone();
        to_origin_form(&mut head);
        assert_eq!((head.uri.authority(), head.uri.path(), head.uri.query()), (None, before.path(), before.query()));
        assert!(head.headers.contains_key(header::HOST));
    }
    Ok(())
}
