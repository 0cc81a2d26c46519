//! The leader records in the log that it leads, and which servers do not keep up. Any server can then report that,
//! even without a leader.

use crate::view::Server;
use lictor_base::time::Instant;
use lictor_catalog::model::{NodeName, ServerState};
use lictor_catalog::{Command, Index, Store};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a server's state must last to be recorded, since most interruptions are brief.
const STABLE_AFTER: Duration = Duration::from_secs(3);
/// Interval between two checks of the servers' states.
const INTERVAL: Duration = Duration::from_secs(1);

/// What this leader has recorded, and since when each server has had its state. A new leader begins anew.
#[derive(Debug, Default)]
pub struct Reports {
    leads: bool,
    next: Option<Instant>,
    seen: BTreeMap<NodeName, (ServerState, Instant)>,
}

impl Reports {
    /// The commands to propose now. `last`: the end of the leader's log.
    pub(super) fn plan(&mut self, now: Instant, servers: &[Server], last: Index, store: &Store) -> Vec<Command> {
        if self.next.is_some_and(|next| now < next) {
            return Vec::new();
        }
        self.next = Some(now + INTERVAL);

        let before = std::mem::take(&mut self.seen);
        let mut commands = Vec::new();
        for server in servers.iter().filter(|server| !server.name.is_empty()) {
            let Some(state) = server.state(last, store.autopilot()) else { continue };
            let since =
                before.get(&server.name).filter(|(was, _)| is_same(*was, state)).map_or(now, |(_, since)| *since);
            self.seen.insert(server.name.clone(), (state, since));
            let recorded = || store.server_state(&server.name).map_or(ServerState::Follows, |(state, _)| state);
            let has_changed = match state {
                ServerState::Leads => !std::mem::replace(&mut self.leads, true),
                state => now.since(since) >= STABLE_AFTER && !is_same(recorded(), state),
            };
            if has_changed {
                commands.push(Command::Server { node: server.name.clone(), state });
            }
        }
        commands
    }

    /// Notes that the command that records this server as the leader could not be proposed, so that it is repeated.
    pub(crate) const fn lost(&mut self) {
        self.leads = false;
    }
}

/// Whether a follower's state is the recorded one. The size of its lag is ignored, since it changes constantly.
const fn is_same(recorded: ServerState, now: ServerState) -> bool {
    match now {
        ServerState::Leads | ServerState::Follows => recorded.is_well(),
        ServerState::Trails { .. } => matches!(recorded, ServerState::Trails { .. }),
        ServerState::Silent => matches!(recorded, ServerState::Silent),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::Health;
    use lictor_catalog::Entry;

    /// A leader, and a follower that is behind by so many entries and was heard so many ms ago.
    fn servers(behind: u64, silence: u64) -> Vec<Server> {
        let server = |name: &str, last_index, health| Server {
            id: uuid::Uuid::nil(),
            name: name.into(),
            address: String::new(),
            leader: name == "atlas",
            voter: true,
            last_index: Index(last_index),
            health: Some(health),
        };
        let last_contact = Some(Duration::from_millis(silence));
        let health = Health { healthy: true, last_contact, since: at(0) };
        vec![server("atlas", 1000, health), server("boreas", 1000 - behind, health)]
    }

    fn at(seconds: u64) -> Instant {
        Instant(0) + Duration::from_secs(seconds)
    }

    #[test]
    fn what_lasts_is_told_once() {
        let mut reports = Reports::default();
        let mut store = Store::default();
        let mut index = 0;
        let mut recorded = |now, servers: Vec<Server>, level: Option<u32>| {
            let mut apply = |command: Command| {
                index += 1;
                store.apply(Index(index), &Entry { time_ms: 0, id: 0, command });
            };
            level.map(Command::FeatureLevel).into_iter().for_each(&mut apply);
            let commands = reports.plan(at(now), &servers, Index(1000), &store);
            let mut apply = |command: Command| {
                index += 1;
                store.apply(Index(index), &Entry { time_ms: 0, id: 0, command });
            };
            let state = |command: &Command| match command {
                Command::Server { node, state } => format!("{node} {state:?}"),
                other => panic!("{other:?}"),
            };
            let texts: Vec<String> = commands.iter().map(state).collect();
            commands.into_iter().for_each(&mut apply);
            texts
        };
        assert_eq!(recorded(1, servers(0, 0), Some(crate::upgrade::LEVEL_MIN)), ["atlas Leads"]);
        assert_eq!(recorded(10, servers(400, 0), None), [""; 0], "most pauses are over at once");
        assert_eq!(recorded(12, servers(0, 0), None), [""; 0]);
        assert_eq!(recorded(14, servers(400, 0), None), [""; 0]);
        assert_eq!(recorded(17, servers(300, 0), None), ["boreas Trails { entries: 300 }"]);
        assert_eq!(recorded(18, servers(500, 0), None), [""; 0], "by how much changes all the time");
        assert_eq!(recorded(19, servers(500, 5000), None), [""; 0]);
        assert_eq!(recorded(22, servers(500, 8000), None), ["boreas Silent"]);
        assert_eq!(recorded(23, servers(0, 0), None), [""; 0]);
        assert_eq!(recorded(26, servers(0, 900), None), ["boreas Follows"]);
        assert_eq!(recorded(90, servers(250, 900), None), [""; 0], "a steady cluster writes nothing");
    }
}
