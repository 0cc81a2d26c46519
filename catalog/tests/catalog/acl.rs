//! Access control as a whole: what tokens give by their policies and roles, and what commands and queries need.

use lictor_catalog::acl::{Access, Denied, Level, PolicyTemplate, Resource, Right, Rights, Rule};
use lictor_catalog::command::{AclCommand, AclKey, AclRow, Deregister, Entry, KvCommand, Register, SessionCommand};
use lictor_catalog::model::{AclPolicy, AclRole, AuthMethod, Grants, Node, Service, ServiceIdentity, Session, Token};
use lictor_catalog::query::{AclBy, AclQuery, WantedTokens};
use lictor_catalog::store::AclRefusal;
use lictor_catalog::{
    AllowAll, Authorizer, Check, Command, Index, Outcome, Query, Refusal, Rows, Store, Txn, TxnLook, TxnOp,
};
use std::sync::Arc;
use uuid::Uuid;

#[derive(Default)]
struct Scene {
    store: Store,
    at: u64,
}

impl Scene {
    fn apply(&mut self, command: Command) -> Outcome {
        self.at += 1;
        self.store.apply(Index(self.at), &Entry { time_ms: self.at, id: 0, command }).outcome
    }

    fn create(&mut self, row: AclRow) -> Outcome {
        self.apply(Command::Acl(AclCommand::Create(row)))
    }

    fn update(&mut self, row: AclRow) -> Outcome {
        self.apply(Command::Acl(AclCommand::Update(row)))
    }

    fn delete(&mut self, key: AclKey) -> Outcome {
        self.apply(Command::Acl(AclCommand::Delete(key)))
    }

    fn rights(&self, accessor: u128) -> Rights {
        let token = self.store.acl().token(Uuid::from_u128(accessor)).expect("a token");
        self.store.acl().rights(&token.grants, "dc1", false)
    }
}

fn policy(id: u128, rules: &[Rule]) -> AclRow {
    let name = format!("p{id}");
    let id = Uuid::from_u128(id);
    AclRow::Policy(Arc::new(AclPolicy { id, name, rules: rules.to_vec(), ..AclPolicy::default() }))
}

fn role(id: u128, policies: &[u128]) -> AclRow {
    let policies = policies.iter().map(|id| Uuid::from_u128(*id)).collect();
    let name = format!("r{id}");
    let id = Uuid::from_u128(id);
    AclRow::Role(Arc::new(AclRole { id, name, grants: Grants { policies, ..Grants::default() }, ..AclRole::default() }))
}

fn token(accessor: u8, grants: Grants) -> AclRow {
    let accessor = Uuid::from_u128(accessor.into());
    AclRow::Token(Arc::new(Token { accessor, digest: [accessor.as_bytes()[15]; 32], grants, ..Token::default() }))
}

fn with(policies: &[u128], roles: &[u128]) -> Grants {
    let ids = |ids: &[u128]| ids.iter().map(|id| Uuid::from_u128(*id)).collect();
    Grants { policies: ids(policies), roles: ids(roles), ..Grants::default() }
}

fn key(name: &str, level: Level) -> Rule {
    Rule::exact(Resource::Key, name, level)
}

#[test]
fn a_token_gives_what_its_policies_and_roles_give_now() {
    let mut scene = Scene::default();
    scene.create(policy(10, &[key("a", Level::Read)]));
    scene.create(policy(11, &[key("a", Level::Write), key("b", Level::Write)]));
    scene.create(role(20, &[11]));
    scene.create(token(1, with(&[10], &[])));
    scene.create(token(2, with(&[10], &[20])));
    let writes = |scene: &Scene, accessor, name| scene.rights(accessor).allows(Access::Write, Resource::Key, name);
    // Rights are made anew for each token: what one has by two policies never leaks into the policies themselves.
    for _ in 0..2 {
        assert!(writes(&scene, 2, "a") && writes(&scene, 2, "b") && !writes(&scene, 1, "a"));
    }
    scene.update(role(20, &[]));
    assert!(!writes(&scene, 2, "a"), "a change of a role is felt at once");
    scene.delete(AclKey::Policy(Uuid::from_u128(10)));
    assert!(!scene.rights(1).key_read("a"), "a link to what is gone gives nothing");
    let elsewhere = AclPolicy {
        id: Uuid::from_u128(12),
        name: "there".to_owned(),
        rules: vec![key("a", Level::Write)],
        datacenters: vec!["dc2".to_owned()],
        ..AclPolicy::default()
    };
    scene.create(AclRow::Policy(Arc::new(elsewhere)));
    scene.create(token(3, with(&[12], &[])));
    assert!(!writes(&scene, 3, "a"), "it counts in another datacenter");
}

#[test]
fn identities_come_with_rules_of_their_own() {
    let mut scene = Scene::default();
    let services = vec![ServiceIdentity { service: "web".to_owned(), datacenters: Vec::new() }];
    scene.create(token(1, Grants { services, ..Grants::default() }));
    let rights = scene.rights(1);
    let writes = |name| rights.allows(Access::Write, Resource::Service, name);
    assert!(writes("web") && writes("web-sidecar-proxy") && !writes("db") && rights.service_read("db"));
    for template in PolicyTemplate::ALL {
        assert!(!template.rules("x").is_empty() && template.name().starts_with("builtin/"));
    }
}

#[test]
fn names_and_secrets_belong_to_one_row() {
    let mut scene = Scene::default();
    let refused = |refusal| Outcome::Refused(Refusal::Acl(refusal));
    assert!(matches!(scene.create(policy(10, &[])), Outcome::Acl(_)));
    let same_name = AclPolicy { id: Uuid::from_u128(11), name: "p10".to_owned(), ..AclPolicy::default() };
    let taken = refused(AclRefusal::PolicyNameTaken(same_name.name.clone()));
    assert_eq!(scene.create(AclRow::Policy(Arc::new(same_name))), taken);
    scene.create(token(1, Grants::default()));
    assert_eq!(
        scene.create(token(1, Grants::default())),
        refused(AclRefusal::Taken(AclKey::Token(Uuid::from_u128(1))))
    );
    let thief = Token { accessor: Uuid::from_u128(2), digest: [1; 32], ..Token::default() };
    assert_eq!(scene.create(AclRow::Token(Arc::new(thief))), refused(AclRefusal::SecretTaken));
    let missing = AclKey::Role(Uuid::from_u128(9));
    assert_eq!(scene.update(role(9, &[])), refused(AclRefusal::Missing(missing.clone())));
    assert_eq!(scene.delete(missing.clone()), refused(AclRefusal::Missing(missing)));
}

#[test]
fn the_first_token_is_made_once() {
    let mut scene = Scene::default();
    let bootstrap = |accessor: u8, reset| {
        let AclRow::Token(token) = token(accessor, Grants::default()) else { panic!("a token") };
        Command::Acl(AclCommand::Bootstrap { token, reset })
    };
    scene.apply(Command::Acl(AclCommand::Found { anonymous: [9; 32], now_ms: 1 }));
    scene.apply(Command::Acl(AclCommand::Found { anonymous: [9; 32], now_ms: 2 }));
    assert!(scene.store.acl().is_founded() && scene.store.acl().tokens().count() == 1);
    assert!(matches!(scene.apply(bootstrap(11, None)), Outcome::Acl(_)));
    let since = scene.store.acl().bootstrapped();
    let again = Outcome::Refused(Refusal::Acl(AclRefusal::Bootstrapped(since)));
    assert_eq!(scene.apply(bootstrap(12, None)), again);
    assert_eq!(scene.apply(bootstrap(12, Some(Index(1)))), again);
    assert!(matches!(scene.apply(bootstrap(12, Some(since))), Outcome::Acl(_)));
}

#[test]
fn what_a_login_gave_goes_with_its_method() {
    let mut scene = Scene::default();
    let method = AuthMethod { name: "lab".to_owned(), ..AuthMethod::default() };
    scene.create(AclRow::Method(Arc::new(method)));
    let login =
        Token { accessor: Uuid::from_u128(5), method: "lab".to_owned(), expires_ms: Some(50), ..Token::default() };
    scene.create(AclRow::Token(Arc::new(login)));
    assert_eq!((scene.store.acl().ended(49).count(), scene.store.acl().ended(50).count()), (0, 1));
    scene.delete(AclKey::Method("lab".to_owned()));
    assert_eq!((scene.store.acl().tokens().count(), scene.store.acl().ended(50).count()), (0, 0));
}

#[test]
fn secrets_are_shown_to_those_who_may_change_them() {
    let mut scene = Scene::default();
    let secret = Token { accessor: Uuid::from_u128(5), secret: "hush".to_owned().into(), ..Token::default() };
    assert!(!format!("{secret:?}").contains("hush"));
    scene.create(AclRow::Token(Arc::new(secret)));
    let reader = Rights::new(false, &[Rule::every(Resource::Acl, Level::Read)]);
    let shown = |query: &Query, may: &dyn Authorizer| match query.run(&scene.store, may).1 {
        Rows::Acl(rows) => match &rows[..] {
            [linked] => match &linked.row {
                AclRow::Token(token) => token.secret.reveal().to_owned(),
                other => panic!("{other:?}"),
            },
            rows => panic!("{rows:?}"),
        },
        rows => panic!("{rows:?}"),
    };
    for query in [
        Query::Acl(AclQuery::Tokens(WantedTokens::default())),
        Query::Acl(AclQuery::Token { accessor: Uuid::from_u128(5), now_ms: 0 }),
    ] {
        assert_eq!((&*shown(&query, &AllowAll), &*shown(&query, &reader)), ("hush", "<hidden>"));
    }
    let named = Query::Acl(AclQuery::Policy(AclBy::Name("none".to_owned())));
    assert_eq!(named.permit(&scene.store, &Rights::default(), false), lacks(Access::Read, Resource::Acl, ""));
}

fn lacks(access: Access, resource: Resource, name: &str) -> Result<(), Denied> {
    Err(Denied::Lacks(Right::new(access, resource, name)))
}

/// A node `n` with a service `web`, whose checks are `node` and `web`, and a session.
fn inhabited() -> Scene {
    let mut scene = Scene::default();
    scene.apply(registered("n", Some("web"), &[("node", ""), ("web", "web")]));
    let session = Session { id: Uuid::from_u128(1), node: "n".into(), ..Session::default() };
    scene.apply(Command::Session(SessionCommand::Create(Box::new(session))));
    scene
}

fn registered(node: &str, service: Option<&str>, checks: &[(&str, &str)]) -> Command {
    let service = service.map(|name| Service { id: name.into(), name: name.into(), ..Service::default() });
    let check = |(id, of): &(&str, &str)| Check { id: (*id).into(), service_id: (*of).into(), ..Check::default() };
    let node = Node { name: node.into(), ..Node::default() };
    Command::Register(Box::new(Register {
        node,
        skip_node_update: false,
        service,
        checks: checks.iter().map(check).collect(),
    }))
}

#[test]
fn each_command_says_what_it_needs() {
    let scene = inhabited();
    let of = |rules: &[(Resource, &str)]| {
        let rules: Vec<Rule> =
            rules.iter().map(|(resource, name)| Rule::exact(*resource, name, Level::Write)).collect();
        Rights::new(false, &rules)
    };
    let nothing = of(&[]);
    let of_node = of(&[(Resource::Node, "n")]);
    let of_web = of(&[(Resource::Service, "web")]);
    let check = |command: &Command, may: &Rights, expected: Result<(), Denied>| {
        assert_eq!(command.permit(&scene.store, may), expected, "{command:?}");
    };
    let denied = |resource, name| lacks(Access::Write, resource, name);
    check(&registered("new", None, &[]), &of_node, denied(Resource::Node, "new"));
    check(&registered("n", Some("web"), &[]), &of_web, Ok(()));
    check(&registered("n", Some("web"), &[]), &of_node, denied(Resource::Service, "web"));
    check(&registered("n", None, &[("c", "")]), &of_web, denied(Resource::Node, "n"));
    check(&registered("n", None, &[("c", "web")]), &of_web, Ok(()));
    check(&registered("n", None, &[("node", "web")]), &of_web, denied(Resource::Node, "n"));
    let stolen = Register {
        node: Node { name: "n".into(), ..Node::default() },
        service: Some(Service { id: "web".into(), name: "db".into(), ..Service::default() }),
        ..Register::default()
    };
    let of_db = of(&[(Resource::Service, "db")]);
    check(&Command::Register(Box::new(stolen)), &of_db, denied(Resource::Service, "web"));
    for what in [Deregister::Service("n".into(), "web".into()), Deregister::Check("n".into(), "web".into())] {
        check(&Command::Deregister(what.clone()), &of_web, Ok(()));
        check(&Command::Deregister(what.clone()), &of_node, Ok(()));
        check(&Command::Deregister(what), &nothing, denied(Resource::Service, "web"));
    }
    check(&Command::Deregister(Deregister::Node("n".into())), &of_web, denied(Resource::Node, "n"));
    let renew = |id| Command::Session(SessionCommand::Renew(Uuid::from_u128(id)));
    check(&renew(1), &of_node, denied(Resource::Session, "n"));
    check(&renew(2), &nothing, Ok(()));
    for leaders in [Command::FeatureLevel(9), Command::Clock(1)] {
        assert_eq!(leaders.permit(&scene.store, &AllowAll), Err(Denied::Leader));
    }
    let delete = |prefix: &str| KvCommand::DeleteTree { prefix: prefix.to_owned() };
    let below = Rights::new(false, &[Rule { prefix: true, ..key("a/", Level::Write) }]);
    check(&Command::Kv(delete("a/")), &below, Ok(()));
    check(&Command::Kv(delete("a")), &below, lacks(Access::WriteBelow, Resource::Key, "a"));
    let txn = Txn { fence: None, ops: vec![TxnOp::Kv(delete("a/")), TxnOp::Look(TxnLook::NoKey("b".to_owned()))] };
    let second = Denied::Operations(vec![(1, Right::new(Access::Write, Resource::Key, "b"))]);
    check(&Command::Txn(txn), &below, Err(second));
}

#[test]
fn a_configured_token_is_remembered_from_level_17_on_but_not_in_backups() {
    let management = Grants { policies: vec![AclPolicy::MANAGEMENT], ..Grants::default() };
    let tokens = [
        Token { grants: management.clone(), ..Token::default() },
        Token { description: Token::DNS_DESCRIPTION.to_owned(), ..Token::default() },
        Token { grants: management, expires_ms: Some(9), ..Token::default() },
        Token::default(),
    ];
    let remembered = |store: &Store| [0, 1, 2, 3].map(|number| store.has_deleted_token(&[number; 32]));
    for (level, expected) in [(16, [false; 4]), (17, [true, true, false, true])] {
        let mut scene = Scene::default();
        scene.apply(Command::FeatureLevel(level));
        for (number, token) in (0..).zip(tokens.clone()) {
            scene.create(AclRow::Token(Arc::new(Token { accessor: Uuid::max(), digest: [number; 32], ..token })));
            assert!(!scene.store.has_deleted_token(&[number; 32]));
            assert_eq!(scene.delete(AclKey::Token(Uuid::max())), Outcome::Done);
        }

        let snapshot = Vec::from_iter(scene.store.chunks().flatten());
        assert_eq!(snapshot[8] == 16, level == 17);
        assert_eq!(remembered(&lictor_catalog::Restore::whole(&snapshot).expect("sound")), expected);
        assert_eq!(remembered(&scene.store.to_backup()), [false; 4]);
        if level == 17 {
            let hex = String::from_iter(snapshot.iter().map(|byte| format!("{byte:02x}")));
            assert_eq!(hex, include_str!("../stored/configured-tokens.16.hex").trim());
        }

        for number in 0..5000_u16 {
            let mut digest = [9; 32];
            digest[..2].copy_from_slice(&number.to_be_bytes());
            scene.create(AclRow::Token(Arc::new(Token { accessor: Uuid::max(), digest, ..Token::default() })));
            scene.delete(AclKey::Token(Uuid::max()));
        }
        assert_eq!(remembered(&scene.store), [expected[0], expected[1], false, false]);
    }
}

#[test]
fn an_auth_methods_token_is_shown_only_with_acl_write() {
    let mut scene = Scene::default();
    scene.apply(Command::FeatureLevel(17));
    let config = r#"{"Host": "k8s", "service_account_jwt": "swordfish"}"#.to_owned();
    scene.create(AclRow::Method(Arc::new(AuthMethod { name: "k8s".to_owned(), config, ..AuthMethod::default() })));
    for (level, is_shown) in [(Level::Read, false), (Level::Write, true)] {
        let rights = Rights::new(false, &[Rule::every(Resource::Acl, level)]);
        let (_, Rows::Acl(rows)) = Query::Acl(AclQuery::Method("k8s".to_owned())).run(&scene.store, &rights) else {
            panic!("other rows")
        };
        let AclRow::Method(method) = &rows[0].row else { panic!("another row") };
        assert!(method.config.contains("k8s") && method.config.contains("swordfish") == is_shown, "{}", method.config);
    }
}
