//! Which steps there are, and which of them may follow each other. This starts no process.

use lictor_harness::cluster::Result;
use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Step {
    Add,
    Remove,
    RemoveLost,
    ReplaceLost,
    ReplaceThree,
    Restore,
    Rebuild,
    RebuildElsewhere,
    Recover,
    Upgrade,
    RollBack,
    Finish,
    RotateKey,
    RenewCertificates,
    ReplaceCa,
    RestartAll,
    RebootZones,
    TakeDown,
    BringBack,
    RefusedLeave,
    FullDisk,
    StartFullServer,
    StartFullClient,
    Deploy,
}

const STEPS: [(Step, &str); 24] = [
    (Step::Add, "add"),
    (Step::Remove, "remove"),
    (Step::RemoveLost, "remove-lost"),
    (Step::ReplaceLost, "replace-lost"),
    (Step::ReplaceThree, "replace-three"),
    (Step::Restore, "restore"),
    (Step::Rebuild, "rebuild"),
    (Step::RebuildElsewhere, "rebuild-elsewhere"),
    (Step::Recover, "recover"),
    (Step::Upgrade, "upgrade"),
    (Step::RollBack, "roll-back"),
    (Step::Finish, "finish"),
    (Step::RotateKey, "rotate-key"),
    (Step::RenewCertificates, "renew-certificates"),
    (Step::ReplaceCa, "replace-ca"),
    (Step::RestartAll, "restart-all"),
    (Step::RebootZones, "reboot-zones"),
    (Step::TakeDown, "take-down"),
    (Step::BringBack, "bring-back"),
    (Step::RefusedLeave, "refused-leave"),
    (Step::FullDisk, "full-disk"),
    (Step::StartFullServer, "start-full-server"),
    (Step::StartFullClient, "start-full-client"),
    (Step::Deploy, "deploy"),
];

impl Step {
    pub fn named(name: &str) -> Result<Self> {
        let found = STEPS.iter().find(|(_, known)| *known == name);
        let all = || STEPS.map(|(_, name)| name).join(", ");
        Ok(found.ok_or_else(|| format!("{name} is no step; there are {}", all()))?.0)
    }

    pub const fn needs_namespaces(self) -> bool {
        matches!(self, Self::FullDisk | Self::StartFullServer | Self::StartFullClient | Self::Deploy)
    }

    pub fn name(self) -> &'static str {
        STEPS.iter().find(|(step, _)| *step == self).expect("the table has every step").1
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Release {
    Previous,
    /// The release under test, while the way back is open.
    Upgraded,
    Final,
}

/// How many servers a drill begins with.
pub const fn first_servers(seed: u64) -> u8 {
    if seed.is_multiple_of(2) { 5 } else { 3 }
}

#[derive(Clone, Copy)]
struct State {
    release: Release,
    servers: u8,
    /// One of these servers is down.
    down: bool,
    /// The spare addresses have been taken.
    moved: bool,
}

impl State {
    fn first(seed: u64, previous: bool) -> Self {
        let release = if previous { Release::Previous } else { Release::Final };
        Self { release, servers: first_servers(seed), down: false, moved: false }
    }

    /// `None` if the step is not possible now.
    fn after(self, step: Step) -> Option<Self> {
        let Self { release, servers, down, moved } = self;
        // A new cluster has the highest feature level of its release.
        let rebuilt = if release == Release::Previous { release } else { Release::Final };
        match step {
            Step::Add => (servers < 5).then_some(Self { servers: servers + 1, ..self }),
            Step::Upgrade => (release == Release::Previous).then_some(Self { release: Release::Upgraded, ..self }),
            Step::RollBack => (release == Release::Upgraded).then_some(Self { release: Release::Previous, ..self }),
            Step::Restore | Step::RenewCertificates | Step::ReplaceCa | Step::FullDisk => Some(self),
            Step::StartFullServer | Step::StartFullClient | Step::RestartAll => Some(self),
            Step::BringBack => down.then_some(Self { down: false, ..self }),
            Step::RefusedLeave => (down && servers == 3).then_some(self),
            Step::Remove if down => (servers == 5).then_some(Self { servers: 4, ..self }),
            // The remaining steps need all servers.
            _ if down => None,
            Step::TakeDown => Some(Self { down: true, ..self }),
            // One zone would have half of four servers.
            Step::RebootZones => (servers != 4).then_some(self),
            Step::Remove | Step::RemoveLost => (servers > 3).then_some(Self { servers: servers - 1, ..self }),
            Step::Rebuild => Some(Self { release: rebuilt, ..self }),
            Step::RebuildElsewhere => (!moved).then_some(Self { release: rebuilt, servers: 3, down, moved: true }),
            Step::Recover => Some(Self { servers: 3, ..self }),
            Step::Finish => (release == Release::Upgraded).then_some(Self { release: Release::Final, ..self }),
            Step::ReplaceLost | Step::ReplaceThree | Step::Deploy | Step::RotateKey => Some(self),
        }
    }
}

/// Steps that are seldom possible are preferred, and little time is spent on the previous release.
fn weight(step: Step, state: State) -> usize {
    match step {
        Step::Upgrade => 16,
        Step::FullDisk | Step::RefusedLeave if state.down => 5,
        Step::Remove | Step::RemoveLost | Step::RollBack | Step::TakeDown | Step::BringBack => 3,
        Step::Add | Step::Finish | Step::RebootZones | Step::ReplaceThree | Step::Rebuild | Step::RebuildElsewhere => 2,
        _ => 1,
    }
}

pub fn draw(seed: u64, count: usize, previous: bool) -> Vec<Step> {
    let mut rng = SmallRng::seed_from_u64(seed);
    let mut state = State::first(seed, previous);
    let next = || {
        let possible = STEPS.iter().filter_map(|(step, _)| Some((*step, state.after(*step)?)));
        let lots: Vec<_> = possible.flat_map(|lot| std::iter::repeat_n(lot, weight(lot.0, state))).collect();
        let (step, after) = *lots.choose(&mut rng)?;
        state = after;
        Some(step)
    };
    std::iter::from_fn(next).take(count).collect()
}

pub fn check(seed: u64, steps: &[Step], previous: bool) -> Result<()> {
    let mut state = State::first(seed, previous);
    for (number, step) in (1..).zip(steps) {
        state = state
            .after(*step)
            .ok_or_else(|| format!("{} is not possible as step {number} of seed {seed}", step.name()))?;
    }
    Ok(())
}
