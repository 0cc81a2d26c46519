//! Known bugs are detected. Each is injected into every node of a world, and the matching invariant must report it
//! within a few fixed seeds; without the bug the same seeds must pass. A run with a bug prints the command that replays
//! exactly that run.

use crate::damage;
use crate::plain;
use crate::provoke::{self, ScenarioResult, Violation};
use crate::replay;
use lictor_consensus::Algorithm;
use lictor_sim::{Bug, INVARIANTS, World};
use std::panic::{AssertUnwindSafe, catch_unwind};

type Situation = fn(u64, Option<Bug>) -> ScenarioResult;
/// Invariants that situations need not fulfil: they may have too few writes, or too many on one key for the checker of
/// linearizability.
const RANDOM_RUNS_ONLY: [&str; 2] = ["progress", "linearizable"];

type Holds = fn(&World) -> Result<(), String>;

/// Simpler checks in place of the checker of linearizability.
const PLAIN: [(&str, Holds); 3] = [
    ("fresh_reads", plain::reads_are_fresh),
    ("survives", plain::acknowledged_survive),
    ("refused", plain::refused_is_never_seen),
];

/// Where a bug shows: the situation, the number of seeds to try, and the invariant that reports it.
fn case(bug: Bug) -> (Situation, u64, &'static str) {
    match bug {
        // No two servers have the same ballot, whatever they forget.
        Bug::VoteNotPersisted if replay::algorithm() == Algorithm::Paxos => {
            (provoke::power_cut_after_a_vote, 4, "deposed")
        }
        Bug::VoteNotPersisted => (provoke::power_cut_after_a_vote, 4, "election"),
        Bug::AckBeforeSync => (provoke::power_cut_everywhere, 3, "survives"),
        Bug::StaleReadIndex => (provoke::paused_leader, 3, "fresh_reads"),
        Bug::LostWakeup => (provoke::waiting_readers, 3, "waiters"),
        Bug::RefutationIgnored => (provoke::short_pauses, 4, "false_alarm"),
        Bug::PromiseNotPersisted => (provoke::crash_while_bootstrapping, 4, "cluster"),
        Bug::ReusedEngineId => (provoke::emptied_voter, 3, "survives"),
        Bug::ForgetfulSync => (provoke::registered_without_a_leader, 9, "catalog"),
        Bug::VoteInsideLease => (provoke::restart_inside_a_lease, 3, "fresh_reads"),
        Bug::LeaseInTransfer => (provoke::cut_off_while_handing_over, 3, "fresh_reads"),
        Bug::ElectionWhileInstalling => (provoke::cut_off_while_installing, 3, "panic"),
        Bug::SnapshotOfEarlier => (provoke::restarts_from_snapshots, 3, "state_machine"),
        Bug::RunawayClock => (provoke::wanted_lock, 5, "holders"),
        Bug::LostTakenForUnsent => (provoke::lost_answers, 3, "refused"),
        Bug::LossIgnored => (damage::damaged_voter, 2, "survives"),
        Bug::ReplicasNotCompared => (damage::older_copy, 2, "reported"),
        Bug::UnorderedRemoval => (provoke::deploys_while_leaders_pause, 2, "deploys"),
        Bug::UnknownTakenForRefused => (provoke::deregistered_while_the_disk_stalls, 3, "withdrawn"),
        Bug::ConditionsNotAnnounced => (provoke::held_fault, 1, "honesty"),
        Bug::RewindingRestore => (provoke::restore_after_a_revocation, 1, "restored_credentials"),
        Bug::RestoreOutrunsSave => (provoke::write_during_a_restore, 1, "restored_writes"),
        Bug::FailureTakenForDelivery => (provoke::held_fault, 1, "notifications"),
    }
}

/// The result of a run.
#[derive(Debug, PartialEq, Eq)]
struct Outcome {
    trace: u64,
    violations: Vec<Violation>,
    plan: Vec<String>,
}

fn outcome(situation: Situation, seed: u64, bug: Option<Bug>) -> Outcome {
    match catch_unwind(AssertUnwindSafe(|| situation(seed, bug))) {
        Ok(ScenarioResult { sim, violated }) => {
            let general = INVARIANTS.iter().filter(|invariant| !RANDOM_RUNS_ONLY.contains(&invariant.name));
            let general = general.filter_map(|invariant| Some((invariant.name, (invariant.check)(&sim).err()?)));
            let plain = PLAIN.iter().filter_map(|(name, holds)| Some((*name, holds(&sim.world).err()?)));
            let violations = violated.into_iter().chain(general).chain(plain).collect();
            Outcome { trace: sim.world.trace.hash(), violations, plan: sim.plan }
        }
        Err(panic) => {
            let words = panic.downcast_ref::<String>().cloned();
            let words = words.or_else(|| panic.downcast_ref::<&str>().map(|words| (*words).to_owned()));
            Outcome { trace: 0, violations: vec![("panic", words.unwrap_or_default())], plan: Vec::new() }
        }
    }
}

/// Describes the violations of a run, and how to replay it.
fn describe(bug: Bug, seed: u64, Outcome { trace, violations, plan }: &Outcome) -> String {
    let violations: Vec<String> = violations.iter().map(|(name, words)| format!("{name}: {words}")).collect();
    let name = bug.name();
    let violations = violations.join("\n  ");
    let plan = plan.join("\n  ");
    let replay = replay::command(seed, "bugs::");
    format!(
        "seed {seed} with {name}, trace {trace:016x}:\n  {violations}\n  {plan}\nreplay: LICTOR_BUG={name} {replay}"
    )
}

/// The bug and the seed given by the command of [`describe`].
fn wanted() -> Option<(Bug, u64)> {
    let name = std::env::var("LICTOR_BUG").ok()?;
    let bug = Bug::named(&name)
        .unwrap_or_else(|| panic!("LICTOR_BUG is one of {:?}", Vec::from_iter(Bug::all().map(Bug::name))));
    Some((bug, replay::seeds(1)[0]))
}

fn caught(bug: Bug) {
    let (situation, seeds, invariant) = case(bug);
    if let Some((wanted, seed)) = wanted() {
        let outcome = if wanted == bug { outcome(situation, seed, Some(bug)) } else { return };
        assert!(outcome.violations.is_empty(), "{}", describe(bug, seed, &outcome));
        return;
    }
    let is_detected = |outcome: &Outcome| outcome.violations.iter().any(|(name, _)| *name == invariant);
    let mut runs = (1..=seeds).map(|seed| (seed, outcome(situation, seed, Some(bug))));
    let Some((seed, detection)) = runs.find(|(_, outcome)| is_detected(outcome)) else {
        panic!("{invariant} does not see {} within {seeds} seeds", bug.name())
    };
    println!("{}", describe(bug, seed, &detection));
    let mut controls = seed..=seed;
    if !replay::is_brief() {
        assert_eq!(outcome(situation, seed, Some(bug)), detection, "two runs of one seed are one run");
        controls = 1..=seeds;
    }
    for seed in controls {
        let control = outcome(situation, seed, None);
        assert!(control.violations.is_empty(), "without the bug: {}", describe(bug, seed, &control));
    }
}

#[test]
fn a_vote_that_is_not_persisted() {
    caught(Bug::VoteNotPersisted);
}

#[test]
fn an_acknowledgement_before_the_sync() {
    caught(Bug::AckBeforeSync);
}

#[test]
fn a_stale_read_index() {
    caught(Bug::StaleReadIndex);
}

#[test]
fn a_lost_wakeup() {
    caught(Bug::LostWakeup);
}

#[test]
fn an_ignored_refutation() {
    caught(Bug::RefutationIgnored);
}

#[test]
fn a_promise_that_is_not_persisted() {
    caught(Bug::PromiseNotPersisted);
}

#[test]
fn a_reused_engine_id() {
    caught(Bug::ReusedEngineId);
}

#[test]
fn anti_entropy_that_forgets() {
    caught(Bug::ForgetfulSync);
}

#[test]
fn a_vote_inside_a_lease() {
    caught(Bug::VoteInsideLease);
}

#[test]
fn a_lease_during_a_transfer() {
    caught(Bug::LeaseInTransfer);
}

#[test]
fn an_election_while_a_snapshot_is_installed() {
    // The trap is in the crate that Raft is built on.
    if replay::algorithm() == Algorithm::Raft {
        caught(Bug::ElectionWhileInstalling);
    }
}

#[test]
fn a_snapshot_of_an_earlier_state() {
    caught(Bug::SnapshotOfEarlier);
}

#[test]
fn a_clock_that_runs_away() {
    caught(Bug::RunawayClock);
}

#[test]
fn a_lost_answer_taken_for_an_unsent_call() {
    caught(Bug::LostTakenForUnsent);
}

#[test]
fn a_vote_after_a_lost_log_end() {
    caught(Bug::LossIgnored);
}

#[test]
fn a_removal_that_overtakes_a_registration() {
    caught(Bug::UnorderedRemoval);
}

#[test]
fn an_unknown_outcome_that_is_taken_for_a_refusal() {
    caught(Bug::UnknownTakenForRefused);
}

#[test]
fn conditions_that_are_not_announced() {
    caught(Bug::ConditionsNotAnnounced);
}

#[test]
fn a_restore_that_rewinds_tokens_and_locks() {
    caught(Bug::RewindingRestore);
    let Outcome { violations, .. } = outcome(provoke::restore_after_a_revocation, 1, Some(Bug::RewindingRestore));
    assert!(violations.iter().any(|(name, _)| *name == "restored_locks"), "{violations:?}");
}

#[test]
fn a_restore_that_replaces_more_than_it_has_saved() {
    caught(Bug::RestoreOutrunsSave);
}

#[test]
fn a_refused_notification_that_is_taken_for_delivered() {
    caught(Bug::FailureTakenForDelivery);
}

/// An older copy loses writes with or without the bug, so the other invariants do not apply.
#[test]
fn replicas_that_are_not_compared() {
    let (situation, seeds, invariant) = case(Bug::ReplicasNotCompared);
    replay::each(seeds, "bugs::replicas", |seed| {
        assert_eq!(situation(seed, None).violated, None);
        assert_eq!(situation(seed, Some(Bug::ReplicasNotCompared)).violated.map(|(name, _)| name), Some(invariant));
    });
}

/// The situations that test the rules of elections and leases, on more seeds: the number in `LICTOR_SEEDS`.
#[test]
fn situations_are_safe_without_bugs() {
    let situations: [(&str, Situation); 3] = [
        ("restless_elections", provoke::restless_elections),
        ("restart_inside_a_lease", provoke::restart_inside_a_lease),
        ("cut_off_while_handing_over", provoke::cut_off_while_handing_over),
    ];
    for (name, situation) in situations {
        for seed in replay::seeds(4) {
            let Outcome { violations, plan, .. } = outcome(situation, seed, None);
            let replay = replay::command(seed, "bugs::situations");
            assert!(violations.is_empty(), "{name}: {violations:?}\n  {}\nreplay: {replay}", plan.join("\n  "));
        }
    }
}
