//! Groups that grow, shrink and are revoked, in a production cluster.

use crate::production::Token;
use crate::scenarios::network::each_seed;
use crate::world::new_node;
use crate::{MS, SECOND, Setup, World};
use lictor_api::acl::digest;
use lictor_api::call::{AgentAction, Method};
use lictor_api::http::wire::enrolment::NewInvitation;
use lictor_api::rpc::SettingsRequest;
use lictor_catalog::enrolment::Invitee;
use lictor_catalog::{Index, Store};
use lictor_consensus::Algorithm;
use lictor_dispatch::host::{Clock as _, StateMachine as _};
use lictor_dispatch::port::{enrol, restore};
use lictor_gossip::{Key, KeyringOperation, MemberStatus};
use serde_json::{Value, json};
use std::time::Duration;
use uuid::Uuid;

const RECONNECT_TIMEOUT: u64 = 60 * SECOND;

struct Group {
    world: World,
    invitation: NewInvitation,
    /// The number of tokens without any machine.
    other_tokens: usize,
}

fn key(number: u8) -> Key {
    vec![number; 16].into()
}

fn store(world: &World) -> Option<&Store> {
    Some(&world.process(world.leader()?)?.view.store)
}

fn request(world: &mut World, method: Method, path: &str, body: &Value) -> Value {
    assert!(world.run_until(20 * SECOND, |world| world.leader().is_some()));
    let reply = world.answer(world.leader().unwrap(), method, path, &body.to_string(), 10 * SECOND).unwrap();
    assert_eq!(reply.status, 200, "{reply:?}");
    serde_json::from_slice(&reply.body).unwrap()
}

fn invite(world: &mut World, ttl: &str) -> NewInvitation {
    let definition = json!({"Group": "web", "Services": ["web"], "ExpirationTTL": ttl});
    serde_json::from_value(request(world, Method::Put, "/v1/acl/invitation", &definition)).unwrap()
}

fn lasting_tokens(world: &World) -> usize {
    store(world).unwrap().acl().tokens().filter(|token| token.expires_ms.is_none()).count()
}

impl Group {
    fn new(algorithm: Algorithm, seed: u64, ttl: &str) -> Self {
        let mut world = World::new(Setup::new(algorithm, seed, 3, 0));
        for node in &mut world.nodes {
            node.reconnect_timeout = Duration::from_nanos(RECONNECT_TIMEOUT);
            node.gossip_keys = vec![key(0)];
        }
        world.start_production();
        world.run(15 * SECOND);
        Self { invitation: invite(&mut world, ttl), other_tokens: lasting_tokens(&world), world }
    }

    /// Starts a machine that defines the services `web` and `db`.
    fn add(&mut self) -> usize {
        let machine = self.world.nodes.len();
        let mut node = new_node(&self.world.setup, machine, false, 0, &mut self.world.rng);
        node.name = Invitee::Group("web".to_owned()).name_of(&digest(&node.id.to_string())).to_string();
        node.services = lictor_config::of(r#"data_dir = "/" services = [{ name = "web" }, { name = "db" }]"#).services;
        node.gossip_keys = vec![key(0)];
        self.world.nodes.push(node);
        self.restart(machine);
        machine
    }

    fn restart(&mut self, machine: usize) {
        self.world.crash(machine, false);
        self.world.nodes[machine].invitation = Some(self.invitation.secret.clone().into());
        self.world.start(machine);
    }

    /// Waits until exactly these machines have their three tokens, and have registered `web` alone.
    #[track_caller]
    fn expect(&mut self, machines: &[usize]) {
        let tokens = self.other_tokens + 3 * machines.len();
        let is_reached = self.world.run_until(90 * SECOND, |world| {
            let Some(store) = store(world) else { return false };
            let serves = |machine: &usize| {
                store.services_of(&world.nodes[*machine].name).map(|service| &*service.name).eq(["web"])
            };
            lasting_tokens(world) == tokens && machines.iter().all(serves)
        });
        assert!(is_reached, "{} tokens instead of {tokens}", lasting_tokens(&self.world));
    }

    fn rotate_key_to(&mut self, number: u8) {
        let leader = self.world.leader().unwrap();
        for step in [
            KeyringOperation::Install(key(number)),
            KeyringOperation::Use(key(number)),
            KeyringOperation::Remove(key(number - 1)),
        ] {
            self.world.spawn_own(leader, async |host| {
                host.act(AgentAction::Keys(step), host.now() + Duration::from_secs(2)).await
            });
            self.world.run(2 * SECOND);
        }
        assert_eq!(self.world.nodes[leader].gossip_keys, [key(number)]);
    }

    fn acl_index(&self) -> Index {
        store(&self.world).unwrap().acl().index()
    }

    fn restart_leader(&mut self) {
        let leader = self.world.leader().unwrap();
        self.world.crash(leader, true);
        self.world.start_later(leader, 3 * SECOND);
    }
}

#[test]
fn elections_and_lost_responses_create_no_duplicates() {
    each_seed(2, |algorithm, seed| {
        let mut group = Group::new(algorithm, seed, "");
        let machines: Vec<_> = (0..12).map(|_| group.add()).collect();
        let before = group.acl_index();
        assert!(
            group.world.run_until(20 * SECOND, |world| store(world).is_some_and(|store| store.acl().index() > before))
        );
        group.restart_leader();
        group.expect(&machines);

        let tokens = |group: &Group| {
            Vec::from_iter(store(&group.world).unwrap().acl().tokens().filter(|token| token.local).cloned())
        };
        let first = tokens(&group);
        machines.iter().for_each(|machine| group.restart(*machine));
        group.world.run(10 * SECOND);
        group.expect(&machines);
        assert_eq!(tokens(&group), first);
    });
}

#[test]
fn no_concurrent_enrolment_survives_the_revocation_of_all_machines() {
    each_seed(2, |algorithm, seed| {
        let mut group = Group::new(algorithm, seed, "");
        while lasting_tokens(&group.world) < group.other_tokens + 9 {
            group.add();
            group.world.run(20 * MS);
        }
        let path = format!("/v1/acl/invitation/{}?machines", group.invitation.id);
        request(&mut group.world, Method::Delete, &path, &Value::Null);
        group.world.run(20 * SECOND);
        assert_eq!((lasting_tokens(&group.world), store(&group.world).unwrap().sizes().nodes), (group.other_tokens, 3));
    });
}

#[test]
fn a_machine_returns_after_it_was_forgotten_or_lost_in_a_restore() {
    each_seed(1, |algorithm, seed| {
        let mut group = Group::new(algorithm, seed, "");
        let backup = store(&group.world).unwrap().to_backup();
        let [steady, off, cut_off] = [(); 3].map(|()| group.add());
        group.expect(&[steady, off, cut_off]);
        group.world.crash(off, true);
        group.world.net.partition(&[&[0, 1, 2, steady], &[cut_off]]);
        group.world.run(2 * RECONNECT_TIMEOUT);
        group.expect(&[steady]);
        group.world.net.heal();
        group.world.start(off);
        group.expect(&[steady, off, cut_off]);

        let token = Token::Management.secret();
        assert!(group.world.finish(0, async move |host| {
            restore::restore(&*host, &backup, &restore::Origin::default(), &token).await.is_ok()
        }));
        group.expect(&[steady, off, cut_off]);
    });
}

#[test]
fn a_revoked_machine_stays_out_until_it_gets_a_later_invitation() {
    each_seed(1, |algorithm, seed| {
        let mut group = Group::new(algorithm, seed, "");
        let machine = group.add();
        group.expect(&[machine]);
        let machines = request(&mut group.world, Method::Get, "/v1/acl/machines", &Value::Null);
        let path = format!("/v1/acl/token/{}", machines[0]["AccessorIDs"][0].as_str().unwrap());
        request(&mut group.world, Method::Delete, &path, &Value::Null);
        group.world.crash(machine, true);
        group.world.run(3 * RECONNECT_TIMEOUT);
        group.restart(machine);
        group.world.run(20 * SECOND);
        assert_eq!(lasting_tokens(&group.world), group.other_tokens);
        group.invitation = invite(&mut group.world, "");
        group.restart(machine);
        group.expect(&[machine]);
    });
}

#[test]
fn nothing_remains_of_a_thousand_machines_and_their_expired_invitation() {
    each_seed(1, |algorithm, seed| {
        let mut group = Group::new(algorithm, seed, "30s");
        let token = group.invitation.secret.clone();
        let request = SettingsRequest { datacenter: "dc1".to_owned(), node: "server-0".into(), token, passed: false };
        group.world.spawn_own(group.world.leader().unwrap(), async move |host| {
            for machine in 0..1000 {
                enrol::settings_for(&*host, &request, Uuid::from_u128(machine), None).await.unwrap();
            }
        });
        group.world.run(RECONNECT_TIMEOUT - 10 * SECOND);
        assert_eq!(lasting_tokens(&group.world), group.other_tokens + 3000);
        // The next leader has been counting too.
        group.restart_leader();
        group.world.run(RECONNECT_TIMEOUT - 5 * SECOND);
        assert_eq!(lasting_tokens(&group.world), group.other_tokens);
        assert_eq!(store(&group.world).unwrap().enrolments(), Store::default().enrolments());
    });
}

#[test]
fn agents_catch_up_on_missed_keys_unless_they_are_revoked() {
    each_seed(2, |algorithm, seed| {
        let mut group = Group::new(algorithm, seed, "");
        let [present, absent, revoked] = [(); 3].map(|()| group.add());
        group.expect(&[present, absent, revoked]);
        let server = group.world.leader().unwrap();
        // Together, they keep gossiping with the old key.
        group.world.net.partition(&[&[server, absent, revoked], &[(server + 1) % 3, (server + 2) % 3, present]]);
        group.world.run(25 * SECOND);
        let machine = store(&group.world).unwrap().enrolments().machine(&group.world.nodes[revoked].name).unwrap();
        let path = format!("/v1/acl/token/{}", machine.accessors().unwrap().agent());
        request(&mut group.world, Method::Delete, &path, &Value::Null);
        group.rotate_key_to(1);
        group.rotate_key_to(2);

        group.world.net.heal();
        // The server with the old key may win this election.
        group.restart_leader();
        let has_key = |world: &World, node: usize| world.nodes[node].gossip_keys == [key(2)];
        assert!(group.world.run_until(60 * SECOND, |world| {
            assert!((0..=present).all(|node| node == server || has_key(world, node)), "a rotation was undone");
            has_key(world, server) && has_key(world, absent)
        }));
        group.expect(&[present, absent]);
        group.world.run(40 * SECOND);
        assert_eq!(group.world.nodes[revoked].gossip_keys, [key(0)]);
    });
}

#[test]
fn a_machine_whose_address_is_reused_loses_its_node_but_keeps_its_tokens() {
    each_seed(1, |algorithm, seed| {
        let mut group = Group::new(algorithm, seed, "");
        let [off, successor] = [(); 2].map(|()| group.add());
        group.expect(&[off, successor]);
        let name = group.world.nodes[off].name.clone();
        let tokens = |world: &World| store(world).unwrap().enrolments().machine(&name).cloned();
        let before = tokens(&group.world);
        let address = group.world.nodes[off].ip;
        for (machine, to) in [(off, [10, 0, 9, 9].into()), (successor, address)] {
            group.world.crash(machine, true);
            group.world.move_to(machine, to);
        }
        group.world.start(successor);
        assert!(group.world.run_until(20 * SECOND, |world| store(world).unwrap().node(&name).is_none()));
        let members = &group.world.process(0).unwrap().local.members;
        assert!(members.iter().any(|member| *member.name == *name && member.status == MemberStatus::Dead));

        group.world.run(RECONNECT_TIMEOUT * 3 / 2);
        group.world.start(off);
        group.expect(&[off, successor]);
        assert_eq!(tokens(&group.world), before);
    });
}
