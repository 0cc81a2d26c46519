//! Two clusters that meet. The simulator has the cases that involve `retry_join`.

use super::world::{World, address, name};
use crate::{JoinKind, MemberStatus};
use std::collections::BTreeMap;
use uuid::Uuid;

fn make_server(world: &mut World, n: u16, cluster: Option<u64>) {
    let now = world.now;
    let mut tags = BTreeMap::from([("role".to_owned(), "consul".to_owned())]);
    tags.extend(cluster.map(|cluster| ("cluster".to_owned(), Uuid::from_u64_pair(cluster, n.into()).to_string())));
    world.with(address(n), |gossip| gossip.set_tags(now, tags));
}

/// 1 to 3 and 4 to 6, each with the first as its server.
fn two_clusters() -> World {
    let mut world = World::cluster(1, 3);
    (4..=6).for_each(|n| world.start(n));
    (5..=6).for_each(|n| world.join(n, 4));
    make_server(&mut world, 1, Some(1));
    make_server(&mut world, 4, Some(2));
    world.run(5);
    world
}

#[track_caller]
fn assert_clusters(world: &mut World, clusters: &[&[u16]]) {
    world.run(90);
    for cluster in clusters {
        for n in *cluster {
            let live = world.gossip(*n).members().into_iter().filter(|member| member.is_live());
            let live: Vec<_> = live.map(|member| member.name.to_string()).collect();
            assert_eq!(live, cluster.iter().copied().map(name).collect::<Vec<_>>(), "at {n}");
        }
    }
}

#[test]
fn a_client_agent_that_joins_another_cluster_goes_alone() {
    let mut world = two_clusters();
    world.join(3, 5);
    assert_clusters(&mut world, &[&[1, 2], &[3, 4, 5, 6]]);
    assert_eq!(world.status(1, 3), Some(MemberStatus::Left));
    world.join(3, 1);
    assert_clusters(&mut world, &[&[1, 2, 3], &[4, 5, 6]]);
    assert_eq!(world.failures(), []);
}

#[test]
fn a_remembered_address_leads_into_no_other_cluster_and_takes_no_new_agent() {
    let mut world = two_clusters();
    world.kill(1);
    world.start(7);
    world.run(20);
    let now = world.now;
    world.with(address(2), |gossip| gossip.join_as(now, vec![address(4), address(7)], 9, JoinKind::Remembered));
    assert_clusters(&mut world, &[&[2, 3], &[4, 5, 6], &[7]]);
    world.join(4, 3);
    assert_clusters(&mut world, &[&[2], &[3, 4, 5, 6]]);
}

#[test]
fn a_new_agent_that_is_told_both_clusters_ends_in_one() {
    let mut world = two_clusters();
    world.start(7);
    let now = world.now;
    world.with(address(7), |gossip| gossip.join_as(now, vec![address(1), address(4)], 9, JoinKind::Configured));
    world.run(1);
    match world.status(7, 1) {
        Some(_) => assert_clusters(&mut world, &[&[1, 2, 3, 7], &[4, 5, 6]]),
        None => assert_clusters(&mut world, &[&[1, 2, 3], &[4, 5, 6, 7]]),
    }
    assert_eq!(world.failures(), []);
}

#[test]
fn servers_that_have_all_lost_their_logs_stay_together() {
    let mut world = two_clusters();
    (1..=3).for_each(|n| make_server(&mut world, n, None));
    world.run(5);
    make_server(&mut world, 2, Some(3));
    assert_clusters(&mut world, &[&[1, 2, 3], &[4, 5, 6]]);
}

#[test]
fn a_server_that_bootstraps_another_cluster_does_not_list_the_old_members_as_left() {
    let mut world = two_clusters();
    make_server(&mut world, 1, None);
    world.run(5);
    make_server(&mut world, 1, Some(3));
    assert_clusters(&mut world, &[&[1], &[2, 3]]);
    assert_eq!([world.status(1, 2), world.status(1, 3)], [None, None]);
}

#[test]
fn in_an_outage_a_list_that_names_both_clusters_changes_nothing() {
    let mut world = two_clusters();
    world.kill(1);
    world.run(20);
    let now = world.now;
    world.with(address(2), |gossip| gossip.join_as(now, vec![address(1), address(4)], 9, JoinKind::Configured));
    world.with(address(3), |gossip| gossip.join_as(now, vec![address(9), address(4)], 9, JoinKind::Configured));
    assert_clusters(&mut world, &[&[2], &[3, 4, 5, 6]]);
}
