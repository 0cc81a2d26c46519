//! Variables are written as `NAME=VALUE`, separated by blanks.

use super::*;
use crate::balancer::Address;
use http::Request;

const OWN: &str = "http://127.0.0.1:4140";

fn inherit(variables: &str) -> (Environment, NextHops) {
    let read =
        |name: &str| variables.split(' ').find_map(|pair| pair.strip_prefix(&format!("{name}="))).map(str::to_owned);
    let inheritance = Inheritance { read: &read, listeners: &["127.0.0.1:4140".parse().unwrap()] };
    (inheritance.for_program(&["consul".to_owned(), "sd.example.".to_owned()]), inheritance.next_hops())
}

/// What the sidecar sets a variable to.
fn value(variables: &str, name: &str) -> Option<String> {
    inherit(variables).0.variables.into_iter().find(|(set, _)| *set == name).map(|(_, value)| value)
}

fn hop(variables: &str, method: &str, host: &str, port: u16) -> String {
    let (head, ()) = Request::builder().method(method).body(()).unwrap().into_parts();
    let hop = inherit(variables).1.select(&Address { host: host.to_owned(), port }, &head);
    hop.map_or_else(|| "direct".to_owned(), |hop| hop.address.to_string())
}

#[test]
fn no_proxy_gains_loopback_and_loses_what_covers_all_services() {
    for inherited in ["no_proxy", "NO_PROXY"] {
        for name in ["no_proxy", "NO_PROXY"] {
            for entry in
                [".corp", "sul", "::1", ".node.consul", ".query.consul", "db.node.consul", "vault.service.consul"]
            {
                assert_eq!(value(&format!("{inherited}={entry}"), name).unwrap(), format!("{entry},{LOOPBACK}"));
            }
            for entry in
                ["", "*", "consul", ".consul:80", "*.CONSUL", ".dc1.consul", ".service.dc1.consul.", ".example"]
            {
                assert_eq!(value(&format!("{inherited}={entry}"), name).unwrap(), LOOPBACK, "{entry}");
            }
        }
    }
}

#[test]
fn a_removed_entry_gets_one_warning_with_the_way_out() {
    let [warning] = &inherit("no_proxy=.corp,.consul").0.warnings[..] else { panic!("not one warning") };
    assert!(warning.contains("entry .consul is removed") && warning.contains("list its whole name"), "{warning}");
    let [warning] = &inherit("no_proxy=vault.service.consul").0.warnings[..] else { panic!("not one warning") };
    assert!(!warning.contains("remove"), "{warning}");
}

#[test]
fn each_inherited_http_proxy_is_replaced_and_becomes_the_next_hop() {
    for name in HTTPS_VARIABLES {
        let variables = &format!("{name}=user:secret@squid:3128");
        assert_eq!(value(variables, name).unwrap(), OWN);
        assert_eq!(value(variables, "http_proxy").unwrap(), OWN);
        assert_eq!(hop(variables, "CONNECT", "a", 443), "squid:3128");
        assert_eq!(hop(variables, "GET", "a", 80) == "squid:3128", HTTP_VARIABLES.contains(&name));
    }
    let both = "http_proxy=http://plain https_proxy=http://[fd00::1]:2/ all_proxy=socks5://socks";
    assert_eq!(hop(both, "GET", "a", 443), "plain:80");
    assert_eq!(hop(both, "CONNECT", "a", 80), "plain:80");
    assert_eq!(hop(both, "CONNECT", "a", 443), "[fd00::1]:2");
    assert!(inherit(both).0.warnings.is_empty());
    assert_eq!(value("", "https_proxy"), None);
    assert_eq!(value("", "NODE_USE_ENV_PROXY").unwrap(), "1");
}

#[test]
fn the_sidecar_itself_loopback_and_exceptions_have_no_next_hop() {
    for own in ["", "127.0.0.1:4140", "http://localhost:4140/"] {
        assert_eq!(hop(&format!("http_proxy={own}"), "GET", "a", 80), "direct");
    }
    assert_eq!(hop("http_proxy= HTTP_PROXY=squid:3128", "GET", "a", 80), "direct");
    let variables = "http_proxy=squid:3128 NO_PROXY=.example,*.corp,10.0.0.0/8,web:81";
    for host in ["localhost", "::1", "a.example", "a.corp", "10.1.2.3", "web"] {
        assert_eq!(hop(variables, "GET", host, 81), "direct", "{host}");
    }
    assert_eq!(hop(variables, "GET", "web", 80), "squid:3128");
    assert_eq!(hop("http_proxy=squid:3128 no_proxy=*", "GET", "10.1.2.3", 80), "direct");
}

#[test]
fn an_unsupported_proxy_stays_with_a_warning_that_has_no_password() {
    for name in HTTP_VARIABLES {
        for url in [
            "socks5h://u:secret@a:1",
            "https://u:secret@a",
            "http://u:secret@b@a",
            "http://u:secret/@a",
            "http://u:1/secret@a",
        ] {
            let (environment, _) = inherit(&format!("{name}={url}"));
            assert_eq!((environment.variables.len(), environment.bypass), (0, Some(name)), "{url}");
            assert!(environment.warnings[0].contains(name) && !environment.warnings[0].contains("secret"));
        }
    }
    let (environment, _) = inherit("https_proxy=socks5://a");
    assert_eq!((environment.warnings.len(), environment.bypass), (1, None));
    let excepted = "https_proxy=socks5://a no_proxy=*";
    assert_eq!(value(excepted, "no_proxy").unwrap(), "*");
    assert!(inherit(excepted).0.bypass.is_some());
}
