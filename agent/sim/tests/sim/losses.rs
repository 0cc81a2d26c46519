//! A service without instances is a trouble only if it had some, and while it is needed.

use crate::cluster::settled;
use crate::conditions::conditions;
use crate::replay;
use lictor_api::call::Method;
use lictor_catalog::Command;
use lictor_sim::{SECOND, Setup, World};
use serde_json::{Value, json};

const HOST: usize = 3;
const CALLER: usize = 4;

fn put(world: &mut World, path: &str, body: &str) {
    assert_eq!(world.answer(HOST, Method::Put, path, body, 10 * SECOND).expect("a response").status, 200, "{path}");
}

fn with_db(seed: u64) -> World {
    let mut world = settled(Setup::new(replay::algorithm(), seed, 3, 2));
    world.run(30 * SECOND);
    put(&mut world, "/v1/agent/service/register", r#"{"Name": "DB", "Port": 5432}"#);
    world.run(5 * SECOND);
    world
}

fn keep_asking(world: &mut World, service: &str, seconds: u64) {
    for _ in 0..seconds / 2 {
        world.look_up_nodes(CALLER, format!("{service}.service.consul."));
        world.run(2 * SECOND);
    }
}

fn losses(world: &mut World) -> usize {
    conditions(world, CALLER).iter().filter(|name| *name == "/no-instances").count()
}

/// The status and health of each trouble of a service.
fn verdicts(world: &mut World) -> Vec<String> {
    let reply = world.answer(CALLER, Method::Get, "/v1/health/troubles", "", 10 * SECOND).expect("a response");
    let troubles: Vec<Value> = serde_json::from_slice(&reply.body).expect("a list");
    let of_services = troubles.iter().filter(|trouble| trouble["Kind"] == "service");
    of_services.map(|trouble| format!("{} {}", trouble["Status"], trouble["Health"]).replace('"', "")).collect()
}

fn set_minimum(world: &mut World, name: &str, minimum: &str) {
    let entry = json!({"Kind": "service-defaults", "Name": name, "Meta": {"lictor-min-available": minimum}});
    put(world, "/v1/config", &entry.to_string());
}

fn reports(world: &World) -> usize {
    world.logs.commands.iter().filter(|agreed| matches!(agreed.command, Command::Depend { .. })).count()
}

#[test]
fn a_loss_lasts_while_a_caller_asks() {
    replay::each(2, "losses::a_loss_lasts", |seed| {
        let mut world = with_db(seed);
        world.leave(HOST);
        world.run(10 * SECOND);
        assert_eq!(losses(&mut world), 0);
        keep_asking(&mut world, "db", 16);
        assert_eq!(losses(&mut world), 1, "although this caller never saw an instance");
        let leader = world.leader().unwrap();
        world.crash(leader, false);
        world.start(leader);
        for _ in 0..6 {
            keep_asking(&mut world, "db", 30);
            assert_eq!(losses(&mut world), 1);
        }
        assert!(reports(&world) < 30, "{}", reports(&world));
        world.crash(CALLER, false);
        world.start(CALLER);
        let index = |world: &mut World| {
            let reply = world.answer(CALLER, Method::Get, "/v1/health/troubles", "", 10 * SECOND).unwrap();
            reply.header("x-consul-index").unwrap().parse::<u64>().unwrap()
        };
        world.run(30 * SECOND);
        let before = index(&mut world);
        world.run(75 * SECOND);
        assert_eq!(losses(&mut world), 0);
        assert!(index(&mut world) > before, "a blocking query must notice the end");
        let written = reports(&world);
        world.run(60 * SECOND);
        assert_eq!(reports(&world), written);
    });
}

#[test]
fn a_finished_job_and_a_mistyped_name_write_nothing() {
    replay::each(2, "losses::a_finished_job", |seed| {
        let mut world = with_db(seed);
        keep_asking(&mut world, "db", 20);
        put(&mut world, "/v1/agent/service/deregister/DB", "");
        keep_asking(&mut world, "db", 6);
        keep_asking(&mut world, "dv", 60);
        assert_eq!((losses(&mut world), reports(&world)), (0, 1));
    });
}

#[test]
fn a_loss_with_a_minimum_outlasts_the_journal() {
    replay::each(1, "losses::a_loss_with_a_minimum", |seed| {
        let mut world = with_db(seed);
        set_minimum(&mut world, "db", "50%");
        set_minimum(&mut world, "planned", "1");
        assert_eq!(losses(&mut world), 0);
        put(&mut world, "/v1/agent/service/deregister/DB", "");
        world.run(15 * SECOND);
        for port in 1..=2001 {
            let job = json!({"Node": "batch", "Address": "10.9.0.1", "Service": {"Service": "job", "Port": port}});
            put(&mut world, "/v1/catalog/register", &job.to_string());
        }
        assert_eq!((losses(&mut world), reports(&world)), (1, 1));
        set_minimum(&mut world, "db", "0");
        assert_eq!(losses(&mut world), 0);
    });
}

#[test]
fn a_service_that_is_only_missed_warns_until_it_is_declared() {
    replay::each(1, "losses::a_service_that_is_only_missed", |seed| {
        let mut world = with_db(seed);
        put(&mut world, "/v1/agent/service/maintenance/DB?enable=true", "");
        keep_asking(&mut world, "db", 20);
        assert_eq!(verdicts(&mut world), ["critical maintenance"]);
        put(&mut world, "/v1/agent/service/deregister/DB", "");
        keep_asking(&mut world, "db", 40);
        assert_eq!(verdicts(&mut world), ["warning missing"]);
        set_minimum(&mut world, "db", "1");
        assert_eq!(verdicts(&mut world), ["critical down"]);
        set_minimum(&mut world, "db", "0");
        assert_eq!(verdicts(&mut world), [""; 0]);
        keep_asking(&mut world, "db", 120);
        let written = reports(&world);
        keep_asking(&mut world, "db", 120);
        assert_eq!(reports(&world), written, "its callers cause no writes");
    });
}

#[test]
fn a_crash_loop_is_critical_throughout_and_ends_with_a_recovery() {
    replay::each(2, "losses::a_crash_loop", |seed| {
        let mut world = with_db(seed);
        put(&mut world, "/v1/agent/service/deregister/DB", "");
        for round in 0..12 {
            put(&mut world, "/v1/agent/service/register", r#"{"Name": "DB", "Check": {"TTL": "1h"}}"#);
            world.run(SECOND / 4);
            assert_eq!(verdicts(&mut world), ["critical down"]);
            put(&mut world, "/v1/agent/service/deregister/DB", "");
            assert!(round < 4 || verdicts(&mut world) == ["critical down"], "round {round}");
            if round == 6 {
                let leader = world.leader().unwrap();
                world.crash(leader, false);
                world.start(leader);
            }
            keep_asking(&mut world, "db", 6);
        }
        keep_asking(&mut world, "db", 200);
        assert_eq!(verdicts(&mut world), ["critical down"], "its supervisor has given up");

        put(&mut world, "/v1/agent/service/register", r#"{"Name": "DB", "Port": 5432}"#);
        keep_asking(&mut world, "db", 4);
        assert_eq!(verdicts(&mut world), [""; 0]);
        put(&mut world, "/v1/agent/service/deregister/DB", "");
        keep_asking(&mut world, "db", 20);
        assert_eq!(verdicts(&mut world), ["warning missing"]);
    });
}

#[test]
fn a_count_is_a_minimum_even_if_no_instance_fails() {
    replay::each(1, "losses::a_count_is_a_minimum", |seed| {
        let mut world = with_db(seed);
        set_minimum(&mut world, "db", "2");
        assert_eq!(verdicts(&mut world), ["critical degraded"]);
        put(&mut world, "/v1/agent/service/register", r#"{"Name": "DB", "ID": "second"}"#);
        put(&mut world, "/v1/agent/service/maintenance/DB?enable=true", "");
        assert_eq!(verdicts(&mut world), [""; 0]);
    });
}

#[test]
fn a_service_that_passes_only_briefly_is_missing_in_between_and_never_stays_down() {
    replay::each(2, "losses::a_service_that_passes_only_briefly", |seed| {
        let mut world = with_db(seed);
        for round in 0..8 {
            put(&mut world, "/v1/agent/service/deregister/DB", "");
            keep_asking(&mut world, "db", 6);
            assert!(round < 3 || verdicts(&mut world) == ["warning missing"], "round {round}");
            put(&mut world, "/v1/agent/service/register", r#"{"Name": "DB", "Check": {"TTL": "1h"}}"#);
            world.run(SECOND / 2);
            put(&mut world, "/v1/agent/check/pass/service:DB", "");
            keep_asking(&mut world, "db", 2);
            // As a job's check does while its program exits.
            put(&mut world, "/v1/agent/check/fail/service:DB", "");
            world.run(SECOND / 2);
        }
    });
}
