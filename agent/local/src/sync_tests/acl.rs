//! Anti-entropy under default deny. The agent's token may write its node, and every other token one service.

use super::*;
use crate::checks::CheckSpec;
use lictor_catalog::acl::{Access, Denied, Resource};
use lictor_catalog::health::Contact;
use lictor_catalog::{Authorizer, Refusal};

/// The tokens that exist. Each secret is the name of the node or service that it may write.
pub(super) type Tokens = Vec<&'static str>;

struct Identity<'a>(&'a str);

impl Authorizer for Identity<'_> {
    fn allows(&self, _: Access, _: Resource, name: &str) -> bool {
        name == self.0
    }
}

impl Bench {
    fn with_tokens(tokens: &[&'static str]) -> Self {
        Self { tokens: Some(tokens.to_vec()), ..Self::new(SyncOptions::default()) }
    }

    pub(super) fn authorize(&self, command: &Command, credential: &Credential) -> Result<(), SyncError> {
        let Some(tokens) = &self.tokens else { return Ok(()) };
        let secret = match credential {
            Credential::Agent | Credential::HealthReport => "n1",
            Credential::Given(secret) => secret.reveal(),
            Credential::Files | Credential::NodeFiles => "",
        };
        let identity = Identity(if tokens.contains(&secret) { secret } else { "" });
        if !self.has_earlier_servers && command.is_permitted_health_report(&self.store, &identity) {
            return Ok(());
        }
        command.permit(&self.store, &identity).map_err(|denied| match denied {
            Denied::Unknown(row) => SyncError::Refused(Refusal::Unknown(row)),
            denied => SyncError::Denied(format!("{denied:?}")),
        })
    }

    fn register_check(&mut self, body: &serde_json::Value) {
        self.change(Change::RegisterCheck(CheckSpec::parse(body).unwrap()));
        self.answer();
    }
}

fn service(name: &str, token: &str) -> serde_json::Value {
    json!({"Name": name, "Token": token, "Check": {"CheckID": name, "TTL": "1h"}})
}

#[test]
fn checks_in_files_and_maintenance_use_the_token_of_their_service() {
    let mut bench = Bench::with_tokens(&["n1", "web"]);
    let spec = ServiceSpec::parse(&service("web", "web")).unwrap();
    let check = CheckSpec::parse(&json!({"Name": "alone", "ServiceID": "web", "TTL": "1h"})).unwrap();
    bench.local.define(bench.now, vec![spec], vec![check], &mut Vec::new());
    bench.leader();
    assert_eq!((bench.of_catalog().1.len(), bench.pushed()), (2, 2));
    bench.tokens = Some(vec!["web"]);
    for id in ["web", "alone"] {
        bench.report(id, Status::Passing, "");
        assert_eq!(bench.store.check("n1", id).unwrap().status, Status::Passing);
    }
    for (reason, checks) in [(Some(String::new()), 3), (None, 2)] {
        bench.change(Change::ServiceMaintenance("web".into(), reason));
        bench.answer();
        assert_eq!(bench.of_catalog().1.len(), checks);
    }
}

#[test]
fn services_wait_for_the_node() {
    let mut bench = Bench::with_tokens(&["web"]);
    bench.register(&service("web", "web"));
    bench.leader();
    bench.after(SECOND * 60);
    assert!(
        matches!(&bench.warnings[..], [node, _service] if node.contains("acl.tokens.agent")),
        "{:?}",
        bench.warnings
    );
    // The servers create it.
    let node = Node { name: "n1".into(), ..Node::default() };
    bench.write(Command::Register(Box::new(Register { node, skip_node_update: false, service: None, checks: vec![] })));
    bench.after(SECOND * 3);
    assert_eq!(bench.of_catalog(), (vec!["web".into()], vec!["web".into()]));
}

#[test]
fn a_service_that_the_catalog_lost_returns_with_all_its_checks() {
    let mut bench = Bench::with_tokens(&["n1", "web"]);
    let web =
        |port: u16| json!({"Name": "web", "Token": "web", "Port": port, "Checks": vec![json!({"TTL": "1h"}); 70]});
    bench.register(&web(1));
    bench.leader();
    bench.pushed();
    bench.write(Command::Deregister(Deregister::Service("n1".into(), "web".into())));
    bench.register(&web(2));
    bench.answer();
    assert_eq!((bench.of_catalog().1.len(), bench.pushed()), (70, 1));
    for status in [Status::Passing, Status::Warning] {
        bench.write(Command::Deregister(Deregister::Node("n1".into())));
        bench.report("service:web:1", status, "");
        assert_eq!(bench.of_catalog().1.len(), 70);
        bench.after(SECOND * 10);
    }
    assert_eq!(bench.warnings, [""; 0], "the service's token does not need node:write");
}

#[test]
fn a_denied_service_is_logged_once_and_retried_until_its_token_works() {
    let mut bench = Bench::with_tokens(&["n1", "db"]);
    bench.register(&service("web", "web"));
    bench.register(&service("db", "wrong"));
    bench.leader();
    bench.after(SECOND * 200);
    assert!(bench.fetches < 140, "{} fetches", bench.fetches);
    assert_eq!(bench.warnings.len(), 2, "{:?}", bench.warnings);
    assert!(bench.warnings.iter().all(|line| line.contains("resource: Service")), "{:?}", bench.warnings);
    let detail = &bench.sync.conditions()[0].detail;
    assert!(detail.contains(r#"service "db""#) && detail.contains(r#"service "web""#), "{detail}");
    bench.register(&service("db", "db"));
    bench.answer();
    assert_eq!(bench.of_catalog().0, ["db"], "at once with another token");
    bench.tokens = Some(vec!["n1", "db", "web"]);
    bench.after(SECOND * 3);
    assert_eq!(bench.of_catalog().0, ["db", "web"]);
}

#[test]
fn a_denied_node_check_does_not_block_the_others() {
    let mut bench = Bench::with_tokens(&["n1"]);
    bench.leader();
    bench.register_check(&json!({"Name": "a", "TTL": "1h", "Token": "wrong"}));
    bench.register_check(&json!({"Name": "b", "TTL": "1h", "Token": "n1"}));
    assert_eq!(bench.of_catalog().1, ["b"]);
    bench.register_check(&json!({"Name": "a", "TTL": "1h", "Token": "n1"}));
    assert_eq!(bench.of_catalog().1, ["a", "b"]);
}

#[test]
fn a_service_whose_token_was_deleted_keeps_its_checks_until_it_is_removed() {
    let mut bench = Bench::with_tokens(&["n1", "web"]);
    bench.register(&service("web", "web"));
    bench.leader();
    bench.report("web", Status::Passing, "");
    bench.register_check(&json!({"Name": "extra", "ServiceID": "web", "TTL": "1h"}));
    bench.tokens = Some(vec!["n1"]);
    bench.change(Change::DeregisterCheck("extra".into()));
    bench.answer();
    assert_eq!(bench.of_catalog().1, ["web"]);
    let check = json!({"TTL": "1h", "Status": "passing"});
    let spec = ServiceSpec::parse(&json!({"Name": "web", "Token": "web", "Check": check})).unwrap();
    bench.change(Change::RegisterService { spec, replace_checks: CheckReplacement::All });
    bench.answer();
    bench.after(SECOND * 10);
    assert_eq!(bench.of_catalog().1, ["web"], "its replacement is denied");
    bench.change(Change::DeregisterService("web".into()));
    bench.answer();
    assert_eq!(bench.of_catalog(), (vec![], vec![]));
}

#[test]
fn a_critical_instance_is_removed_if_the_servers_deny_its_token_and_the_report() {
    let failure = Change::UpdateCheck { id: "web".into(), status: Status::Critical, output: String::new() };
    for withdrawal in [failure, Change::ServiceMaintenance("web".into(), Some(String::new()))] {
        let mut bench = Bench { has_earlier_servers: true, ..with_deleted_token() };
        bench.report("web", Status::Warning, "");
        bench.after(SECOND * 10);
        assert_eq!(bench.of_catalog().0, ["web"], "it still serves");
        bench.change(withdrawal);
        bench.answer();
        assert_eq!(bench.of_catalog().0, [""; 0]);
        let index = bench.index;
        bench.after(SECOND * 200);
        assert_eq!((bench.index, bench.sync.conditions().len()), (index, 1));
        bench.tokens = Some(vec!["n1", "web"]);
        bench.after(SECOND * 3);
        assert!(bench.store.checks_of("n1").any(|check| check.status == Status::Critical));
    }
}

/// A passing instance of `web`, whose token has been deleted.
fn with_deleted_token() -> Bench {
    let mut bench = Bench::with_tokens(&["n1", "web"]);
    bench.register(&service("web", "web"));
    bench.leader();
    bench.report("web", Status::Passing, "");
    bench.tokens = Some(vec!["n1"]);
    bench
}

#[test]
fn the_agent_reports_the_health_of_an_instance_whose_token_is_denied() {
    // The other changes of a registration stay denied.
    for change in
        [json!({}), json!({"Tags": ["new"]}), json!({"Check": {"CheckID": "web", "TTL": "1h", "Notes": "new"}})]
    {
        let mut bench = with_deleted_token();
        let mut definition = service("web", "web");
        definition.as_object_mut().unwrap().extend(change.as_object().unwrap().clone());
        bench.register(&definition);
        for status in [Status::Critical, Status::Warning, Status::Passing] {
            bench.report("web", status, &status.to_string());
            let check = bench.store.check("n1", "web").unwrap();
            assert_eq!((check.status, &check.output), (status, &status.to_string()));
            assert!(check.notes.is_empty() && check.service_tags.is_empty(), "{check:?}");
        }
        for (reason, checks) in [(Some("repair".to_owned()), 2), (None, 1)] {
            bench.change(Change::ServiceMaintenance("web".into(), reason));
            bench.answer();
            assert_eq!(bench.of_catalog().1.len(), checks, "{change}");
        }
        let index = bench.index;
        bench.after(SECOND * 200);
        assert_eq!((bench.index, bench.sync.conditions().len()), (index, 1));
        assert_eq!(bench.local.registered_credentials(&"web".into()), []);
        bench.tokens = Some(vec!["n1", "web"]);
        bench.after(SECOND * 3);
        assert!(bench.sync.conditions().is_empty() && bench.local.denied().is_empty());
    }
}

#[test]
fn an_instance_that_has_moved_to_another_port_is_removed_when_it_fails() {
    let mut bench = with_deleted_token();
    let mut definition = service("web", "web");
    definition["Port"] = 81.into();
    bench.register(&definition);
    bench.report("web", Status::Critical, "");
    assert_eq!(bench.of_catalog().0, [""; 0]);
}

#[test]
fn an_instance_follows_a_check_whose_definition_is_denied_also_after_lost_writes() {
    for id in ["web", "added"] {
        let mut bench = with_deleted_token();
        bench.register_check(&json!({"Name": id, "ServiceID": "web", "TTL": "1h", "Notes": "new"}));
        for status in [Status::Passing, Status::Critical].repeat(2) {
            let tokens = bench.tokens.take();
            bench.down = true;
            bench.report(id, status, "");
            bench.tokens = tokens;
            bench.down = false;
            // The write is repeated before a read succeeds.
            for overloaded in [true, false] {
                bench.overloaded = overloaded;
                bench.after(SECOND * 10);
                assert_eq!(bench.store.checks_of("n1").map(|check| check.status).max(), Some(status), "{id}");
            }
        }
        bench.tokens = Some(vec!["n1", "web"]);
        bench.after(SECOND * 3);
        assert!(bench.store.checks_of("n1").all(|check| !check.id.is_maintenance()));
    }
}

#[test]
fn the_agent_reports_a_check_of_the_node_whose_token_is_denied() {
    let mut bench = Bench::with_tokens(&["n1"]);
    bench.leader();
    for token in ["n1", "deleted"] {
        bench.register_check(&json!({"Name": "disk", "TTL": "1h", "Token": token}));
    }
    for status in [Status::Passing, Status::Critical] {
        bench.report("disk", status, "");
        assert_eq!(bench.store.check("n1", "disk").unwrap().status, status);
    }
}

#[test]
fn a_health_report_changes_nothing_else() {
    let mut bench = with_deleted_token();
    let service = Service::clone(bench.store.service("n1", "web").unwrap());
    let failed = Check { status: Status::Critical, ..Check::clone(bench.store.check("n1", "web").unwrap()) };
    let maintenance = Check::maintenance(&service.id, "repair");
    let report = |node: &str, check: Check| Register {
        node: Node { name: node.into(), ..Node::default() },
        skip_node_update: true,
        service: None,
        checks: vec![Check { node: node.into(), ..check }],
    };
    let with_service = |node, service| Register { service: Some(service), ..report(node, failed.clone()) };
    assert_eq!(bench.write(Command::Register(Box::new(with_service("n2", service.clone())))), Outcome::Done);
    let is_allowed =
        |register| bench.authorize(&Command::Register(Box::new(register)), &Credential::HealthReport).is_ok();
    for check in [failed.clone(), failed.clone().with_contact(Some(Contact::Closed)), maintenance.clone()] {
        assert!(is_allowed(report("n1", check.clone())), "{check:?}");
        assert!(!is_allowed(report("n2", check)));
    }
    for register in [
        with_service("n1", Service { address: "192.0.2.1".into(), ..service.clone() }),
        with_service("n1", Service { tags: vec!["primary".into()], ..service }),
        report("n1", Check { id: "new".into(), ..failed.clone() }),
        report("n1", Check { service_id: "".into(), ..failed.clone() }),
        report("n1", Check { kind: "http".into(), ..failed.clone() }),
        report("n1", Check { definition: Some(Box::default()), ..failed.clone() }),
        report("n1", Check { id: "new".into(), ..maintenance.clone() }),
        report("n1", Check { status: Status::Passing, ..maintenance }),
    ] {
        assert!(!is_allowed(register.clone()), "{register:?}");
    }
}

#[test]
fn ids_pass_between_services_with_different_tokens() {
    let mut bench = Bench::with_tokens(&["n1", "a", "b", "c"]);
    bench.leader();
    for (id, name) in [("1", "a"), ("1", "b"), ("2", "c")] {
        bench.register(&json!({"ID": id, "Name": name, "Token": name, "Check": {"CheckID": "x", "TTL": "1h"}}));
        bench.answer();
        bench.after(SECOND);
        assert_eq!(&*bench.store.check("n1", "x").unwrap().service_name, name);
    }
}

#[test]
fn an_agent_that_cannot_read_its_node_writes_each_service_once() {
    let mut bench = Bench { blind: true, ..Bench::with_tokens(&["web"]) };
    let node = Node { name: "n1".into(), ..Node::default() };
    bench.write(Command::Register(Box::new(Register { node, ..Register::default() })));
    bench.register(&service("web", "web"));
    bench.leader();
    bench.after(SECOND * 200);
    assert_eq!((bench.of_catalog().0, bench.index), (vec!["web".to_owned()], 2));
    bench.write(Command::Deregister(Deregister::Service("n1".into(), "web".into())));
    bench.sync.resync(bench.now);
    bench.after(SECOND);
    assert_eq!(bench.of_catalog().0, ["web"]);
    bench.write(Command::Deregister(Deregister::Service("n1".into(), "web".into())));
    bench.after(SECOND * 310);
    assert_eq!(bench.of_catalog().0, ["web"]);
}
