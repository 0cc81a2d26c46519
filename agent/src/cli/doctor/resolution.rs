//! The last step of `doctor SERVICE`: queries DNS, and compares its responses with the catalog.

use super::dns::{self, Listener, Response};
use super::name::Lookup;
use super::report::{Finding, Report};
use super::service::{Access, Catalog, LISTED_MAX};
use super::target::Location;
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::{Name, RecordType};
use lictor_base::list::short_list;
use lictor_catalog::model::ConditionKind;
use lictor_client::rows::HealthEntry;
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

/// Up to this many instances fit into one DNS response, whatever their names.
const COMPARED_MAX: usize = 200;
const ELSEWHERE: &str = "Run this on the machine where the lookup fails, or name a DNS address with -dns-addr.";

pub(super) fn resolve(lookup: &Lookup, dns: &Listener, catalog: Option<&Catalog>, access: Access, report: &mut Report) {
    let service = &lookup.service;
    let text = format!("{service}.service.{}", dns.domain);
    let name = if service.contains('.') { None } else { Name::from_ascii(format!("{text}.")).ok() };
    let Some(name) = name else {
        let cause = format!("{service:?} is not one DNS label");
        let remedy = "Name the service with at most 63 letters, digits and dashes.";
        return report.add(Finding::critical("dns-name", "Name not valid in DNS", cause, remedy));
    };

    let Some(server) = dns.address else {
        if dns.location == Location::Remote {
            return report.unexamined(format!("DNS: the agent does not serve it to this machine. {ELSEWHERE}"));
        }
        return report.add(Finding::critical("dns-disabled", "DNS disabled", "ports.dns is -1", "Set `ports.dns`."));
    };

    match dns::query(server, &name, RecordType::SRV) {
        Ok(Response { code: ResponseCode::Refused, .. }) if dns.is_guess => report.unexamined(format!(
            "DNS: the agent refuses {text}. If it has another domain, pass its -config-dir, or a token with agent:read."
        )),
        Ok(response) => {
            let expected = catalog.map(|catalog| (catalog.records(dns.only_passing), catalog.is_filtered));
            report.findings.extend(judge(&text, response, expected, access));
            let lacks_records = |kind| dns::query(server, &name, kind).is_ok_and(|response| response.records == 0);
            if response.records > 0 && [RecordType::A, RecordType::AAAA].into_iter().all(lacks_records) {
                report.add(no_address(&text, catalog.map_or(&[], |catalog| &catalog.instances)));
            } else if response.records > 0 {
                match &lookup.selection {
                    Some(selection) => resolve_selection(selection, server, dns, catalog, report),
                    None => report.notes.push(resolves(&text, server, response, dns)),
                }
            }
        }
        Err(problem) if dns.location != Location::Local => report.unexamined(format!("DNS: {problem}. {ELSEWHERE}")),
        Err(problem) if dns.is_guess => report.unexamined(format!("DNS: {problem}. Name its address with -dns-addr.")),
        Err(problem) => {
            let remedy = "Open the DNS port for UDP and TCP, and check `addresses.dns`.";
            report.add(Finding::critical("dns-unreachable", "DNS does not respond", problem, remedy));
        }
    }
}

/// Queries a name with a tag or a port, of a service whose plain name resolves.
fn resolve_selection(text: &str, server: SocketAddr, dns: &Listener, catalog: Option<&Catalog>, report: &mut Report) {
    let Some(name) = lictor_dns::domain(text) else { return };
    match dns::query(server, &name, RecordType::SRV) {
        Ok(response) if response.records > 0 => report.notes.push(resolves(text, server, response, dns)),
        Ok(_) => {
            let mut cause = format!("the service resolves, but no healthy instance matches {text}");
            let usable = catalog.into_iter().flat_map(|catalog| catalog.usable(dns.only_passing));
            let tags = BTreeSet::from_iter(usable.flat_map(|instance| &instance.service.tags));
            if !tags.is_empty() {
                cause += &format!("\nthe healthy instances have the tags {}", short_list(tags.iter()));
            }
            let remedy = "Correct the name, or give a healthy instance the tag, port or proxy that it asks for.";
            report.add(Finding::critical("no-match", "No instance matches", cause, remedy));
        }
        Err(problem) => report.unexamined(format!("DNS: {problem}.")),
    }
}

fn resolves(name: &str, server: SocketAddr, Response { records, .. }: Response, dns: &Listener) -> String {
    format!(
        "{name} resolves at {server}. SRV records: {records}. If a program does not find it, make the system's resolver \
         forward {} to that address.",
        dns.domain
    )
}

/// The finding for a name that has SRV records but no address records, which most programs need.
fn no_address(name: &str, instances: &[HealthEntry]) -> Finding {
    let hosts = instances.iter().filter(|entry| entry.address().parse::<IpAddr>().is_err());
    let hosts = hosts
        .map(|entry| format!("\n{} on {} has the host name {:?}", entry.service.id, entry.node.name, entry.address()));
    let cause = format!("{name} has SRV records, but no A or AAAA record{}", String::from_iter(hosts.take(LISTED_MAX)));
    let remedy = "Register IP addresses, or set `recursors` to DNS servers that resolve the host names.";
    Finding::critical("dns-no-address", "Name resolves to no address", cause, remedy)
}

/// Compares a DNS response with `expected`: the number of usable instances, and whether ACLs may hide more.
fn judge(
    name: &str,
    Response { code, records }: Response,
    expected: Option<(usize, bool)>,
    access: Access,
) -> Option<Finding> {
    let mut why_different =
        "The agent's cache is outdated if it cannot reach the servers, and `dns_config` may select other instances."
            .to_owned();
    if access.may_have_acls {
        let remedy = ConditionKind::DnsToken.remedy();
        why_different = format!("The agent's DNS token must read the service and its nodes. {remedy}\n{why_different}");
    }
    match (code, expected) {
        (ResponseCode::NoError | ResponseCode::NXDomain, Some((0, false))) if records == 0 => None,
        (ResponseCode::NoError | ResponseCode::NXDomain, Some((usable @ 1.., _))) if records == 0 => {
            let cause = format!("DNS finds no instance of {name}, although the catalog has {usable}");
            Some(Finding::critical("dns-differs", "Missing from DNS", cause, why_different))
        }
        (ResponseCode::NoError | ResponseCode::NXDomain, _) if records == 0 => {
            let cause = format!("DNS finds no instance of {name}, and the catalog cannot be read to tell why");
            let remedy = if access.has_catalog && access.may_have_acls {
                "Run this again with a token that may read the service and all nodes."
            } else {
                "Run this again once a server responds."
            };
            Some(Finding::critical("not-resolving", "Name does not resolve", cause, remedy))
        }
        (ResponseCode::NoError, Some((usable, false))) if records != usable && usable <= COMPARED_MAX => {
            let cause = format!("DNS has {records} instances of {name}, and the catalog {usable} usable ones");
            Some(Finding::warning("dns-differs", "DNS differs from the catalog", cause, why_different))
        }
        (ResponseCode::NoError, _) => None,
        (code, _) => {
            let remedy =
                "Correct the agent's problems below. If there are none, run `lictor doctor`, and check `domain`.";
            Some(Finding::critical("dns-failure", "DNS fails", format!("the response for {name} is: {code}"), remedy))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dns_is_judged_by_what_the_catalog_has() {
        use ResponseCode::{NXDomain, NoError, ServFail};
        let cases = [
            (NoError, 2, Some((2, false)), None),
            (NoError, 2, None, None),
            (NoError, 2, Some((1, true)), None),
            (NXDomain, 0, Some((0, false)), None),
            (NXDomain, 0, Some((2, false)), Some("dns-differs")),
            (NXDomain, 0, None, Some("not-resolving")),
            (NoError, 1, Some((2, false)), Some("dns-differs")),
            (NoError, 1, Some((0, false)), Some("dns-differs")),
            (ServFail, 0, Some((0, false)), Some("dns-failure")),
        ];
        for (code, records, expected, name) in cases {
            let finding = judge(
                "web.service.consul",
                Response { code, records },
                expected,
                Access { has_catalog: true, may_have_acls: false },
            );
            assert!(!format!("{finding:?}").contains("token"), "{finding:?}");
            assert_eq!(finding.as_ref().map(|finding| finding.name.as_str()), name, "{code} {records} {expected:?}");
        }
    }
}
