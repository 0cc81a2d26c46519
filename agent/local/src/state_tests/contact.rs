use super::*;
use crate::checks::Probe;
use lictor_catalog::health::Contact::{self, Closed, Responds, Silent};

const PORT: &str = "192.0.2.1:80";
const DEPENDENCY: &str = "192.0.2.1:5432";

impl Bench {
    fn with_instance(check: &Value, minimums: &[&str]) -> Self {
        let mut bench = Self::with(LocalOptions { discard_output: true, ..LocalOptions::default() });
        let web = service(&json!({"Name": "web", "Address": "192.0.2.1", "Port": 80, "Check": check}));
        bench.change(web);
        let minimums = Vec::from_iter(minimums.iter().map(|name| (*name).into()));
        bench.local.set_minimums(bench.now, &minimums, &mut bench.effects);
        bench
    }

    fn change(&mut self, change: Change) {
        self.local.apply(self.now, change, &mut self.effects).unwrap();
    }

    fn pass(&mut self) {
        self.change(Change::UpdateCheck { id: "service:web".into(), status: Status::Passing, output: String::new() });
    }

    /// Runs for some seconds, while `PORT` is in this state and all else is closed. Returns the addresses that were tried.
    fn probe(&mut self, seconds: u32, port: Contact) -> Vec<String> {
        self.probe_both(seconds, port, Closed)
    }

    fn probe_both(&mut self, seconds: u32, tcp: Contact, udp: Contact) -> Vec<String> {
        let mut tried = Vec::new();
        for _ in 0..seconds {
            self.now = self.now + SECOND;
            self.local.timer(self.now, &mut self.effects);
            for effect in std::mem::take(&mut self.effects) {
                let (run, address, port) = match effect {
                    Effect::Start { run, probe: Probe::Tcp { address, .. }, .. } => (run, address, tcp),
                    Effect::Start { run, probe: Probe::Udp { address, .. }, .. } => (run, address, udp),
                    _ => continue,
                };
                let outcome = match if address == PORT { port } else { Closed } {
                    Responds => Outcome::Connected,
                    contact => Outcome::Failure { cause: String::new(), contact },
                };
                self.local.outcome(self.now, run, &outcome, &mut self.effects);
                tried.push(address);
            }
        }
        tried
    }

    fn contact(&mut self) -> Option<Contact> {
        self.local.view().1[&CheckId::from("service:web")].typed_contact()
    }
}

#[test]
fn the_port_is_tested_once_and_then_while_a_ttl_check_fails() {
    let mut bench = Bench::with_instance(&json!({"TTL": "20s", "Status": "passing"}), &["Web"]);
    assert_eq!((bench.probe(15, Responds), bench.contact()), (vec![PORT.to_owned()], None));
    for contact in [Closed, Silent, Responds] {
        bench.probe(10, contact);
        assert_eq!(bench.contact(), Some(contact));
    }
    bench.pass();
    assert_eq!((bench.probe(15, Responds).len(), bench.contact()), (0, None));
    bench.probe(10, Closed);
    bench.change(Change::DeregisterService("web".into()));
    assert_eq!((bench.probe(15, Closed).len(), bench.local.deadline()), (0, None));
}

#[test]
fn no_port_is_tested_without_a_minimum_or_beside_a_check_of_it() {
    let mut bench = Bench::with_instance(&json!({"TTL": "5s"}), &["other"]);
    assert_eq!((bench.probe(15, Closed).len(), bench.contact()), (0, None));
    let mut bench = Bench::with_instance(&json!({"TCP": PORT, "Interval": "1m"}), &["web"]);
    assert_eq!((bench.probe(15, Closed).len(), bench.contact()), (1, Some(Closed)));
}

#[test]
fn one_timeout_is_no_silence() {
    let mut bench = Bench::with_instance(&json!({"TTL": "5s"}), &["web"]);
    for (port, contact) in
        [(Responds, Responds), (Silent, Responds), (Responds, Responds), (Silent, Responds), (Silent, Silent)]
    {
        assert_eq!((bench.probe(3, port).len(), bench.contact()), (1, Some(contact)));
    }
}

#[test]
fn a_closed_dependency_is_no_closed_instance() {
    let mut bench = Bench::with_instance(&json!({"TCP": DEPENDENCY, "Interval": "1s"}), &["web"]);
    bench.probe(5, Responds);
    assert_eq!(bench.contact(), Some(Responds));
}

#[test]
fn a_port_that_is_closed_while_its_instance_passes_proves_nothing() {
    let mut bench = Bench::with_instance(&json!({"TTL": "5s"}), &["web"]);
    // It has started, and has died at once.
    bench.probe(2, Closed);
    bench.pass();
    bench.probe(10, Closed);
    assert_eq!(bench.contact(), Some(Closed));
    bench.pass();
    bench.probe(4, Closed);
    bench.pass();
    bench.probe(10, Closed);
    assert_eq!((bench.check("service:web").0, bench.contact()), (Status::Critical, Some(Contact::Unknown)));
    bench.probe(5, Responds);
    bench.probe(5, Closed);
    assert_eq!(bench.contact(), Some(Closed));
}

#[test]
fn a_port_that_has_never_taken_tcp_is_tested_for_udp() {
    let mut bench = Bench::with_instance(&json!({"TTL": "5s"}), &["web"]);
    for (tcp, udp, contact) in [
        (Closed, Responds, Responds),
        (Closed, Closed, Closed),
        (Responds, Closed, Responds),
        (Closed, Responds, Closed),
    ] {
        bench.probe_both(10, tcp, udp);
        assert_eq!(bench.contact(), Some(contact), "{tcp:?} {udp:?}");
    }
}

#[test]
fn a_program_behind_a_proxy_is_tested_where_the_proxy_connects() {
    let mut bench = Bench::with_instance(&json!({"TTL": "5s"}), &["web"]);
    bench.probe(1, Responds);
    let proxy = json!({"DestinationServiceName": "web", "DestinationServiceID": "web", "LocalServicePort": 81});
    bench.change(service(&json!({"Name": "proxy", "Kind": "connect-proxy", "Port": 21000, "Proxy": proxy})));
    assert_eq!(bench.probe(1, Responds), ["127.0.0.1:81"]);
}
