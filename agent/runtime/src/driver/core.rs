//! The state machine's thread. In each turn it takes a batch of events, steps the agent, and carries out the effects.

use super::effects::EffectRunner;
use crate::handle::Handle;
use crate::handle::backlog::Backlog;
use crate::os::clock;
use crate::telemetry::meter::Metric;
use lictor_core::agent::{Agent, TURN_INTERVAL_MAX};
use lictor_core::event;
use std::sync::Arc;
use std::time::Duration;

/// A turn that takes longer is counted and logged, because it delays every client and peer.
const SLOW_TURN: Duration = Duration::from_millis(5);
/// The state machine is notified if the wall clock shifts by more than this against the monotonic clock, in ms.
const DRIFT_MAX_MS: u64 = 1000;
/// How often this thread's CPU time is reported to a server's state machine.
const WORK_INTERVAL: Duration = Duration::from_millis(10);

/// Runs until the mailbox is closed.
pub(crate) fn run(mut agent: Agent, handle: &Arc<Handle>, mut runner: EffectRunner) {
    let mut backlog = Backlog::default();
    let mut effects = Vec::new();
    let mut is_open = true;
    let mut reported_ms_at_zero = clock::unix_ms_at_zero();
    let mut reported_work = clock::thread_time();
    let mut next_work_report = clock::now();

    while is_open {
        let timeout =
            agent.deadline().map_or(TURN_INTERVAL_MAX, |deadline| deadline.since(clock::now())).min(TURN_INTERVAL_MAX);
        is_open = handle.mailbox.fill(timeout, &mut backlog);
        let start = clock::now();
        if let Some(arrival) = backlog.oldest() {
            handle.meter.took(Metric::TurnDelay, start.since(arrival));
        }

        let unix_ms_at_zero = clock::unix_ms_at_zero();
        if unix_ms_at_zero.abs_diff(reported_ms_at_zero) > DRIFT_MAX_MS {
            reported_ms_at_zero = unix_ms_at_zero;
            agent.step(start, event::Event::Dated { unix_ms_at_zero }, &mut effects);
        }
        backlog.run_turn(start, |event| {
            agent.step(start, event, &mut effects);
            clock::now()
        });

        let now = clock::now();
        if now >= next_work_report && agent.role().is_some() {
            let work = clock::thread_time();
            agent.add_work(work.saturating_sub(reported_work));
            reported_work = work;
            next_work_report = now + WORK_INTERVAL;
        }

        agent.finish(now, &mut effects);
        let effect_count = effects.len();
        for effect in effects.drain(..) {
            runner.carry_out(effect);
        }

        let took = clock::now().since(start);
        handle.meter.counted(agent.counts());
        if let deferred @ 1.. = agent.take_deferred_count() {
            handle.meter.count_each(Metric::ListDeferred, deferred);
        }
        if took > SLOW_TURN {
            handle.meter.count(Metric::SlowTurn, 1);
            tracing::debug!(?took, effects = effect_count, "a step of the event loop was slow");
        }
    }
}
