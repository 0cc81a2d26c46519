//! Counts the DNS queries of each client, to show which ones load the agent.

use lictor_base::sync::lock;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard};

/// Maximum number of clients that are counted in one interval. Further ones are left out.
const COUNTED_MAX: usize = 4096;
/// Maximum number of clients that are reported.
const REPORTED_MAX: usize = 10;

/// Counts of DNS queries by client address.
#[derive(Debug, Default)]
pub struct Clients(Mutex<Counts>);

#[derive(Debug, Default)]
struct Counts {
    current: HashMap<IpAddr, u64>,
    /// The clients with the most queries in the last complete interval.
    busiest: Vec<(IpAddr, u64)>,
}

impl Clients {
    fn counts(&self) -> MutexGuard<'_, Counts> {
        lock(&self.0)
    }

    /// Counts a query.
    pub(crate) fn asked(&self, client: IpAddr) {
        let mut counts = self.counts();
        let full = counts.current.len() >= COUNTED_MAX;
        match counts.current.get_mut(&client) {
            Some(count) => *count += 1,
            None if full => {}
            None => {
                counts.current.insert(client, 1);
            }
        }
    }

    /// Ends an interval.
    pub(crate) fn turn(&self) {
        let mut counts = self.counts();
        let mut by_count: Vec<(IpAddr, u64)> = counts.current.drain().collect();
        by_count.sort_by_key(|&(client, count)| (std::cmp::Reverse(count), client));
        by_count.truncate(REPORTED_MAX);
        counts.busiest = by_count;
    }

    /// The clients with the most queries in the last complete interval, with their counts.
    pub(crate) fn busiest(&self) -> Vec<(IpAddr, u64)> {
        self.counts().busiest.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_busiest_clients_of_an_interval_are_shown() {
        let clients = Clients::default();
        for number in 1..=20_u8 {
            (0..number).for_each(|_| clients.asked([10, 0, 0, number].into()));
        }
        assert!(clients.busiest().is_empty(), "the interval goes on");
        clients.turn();
        let busiest = clients.busiest();
        assert_eq!((busiest.len(), busiest[0], busiest[9].1), (10, ([10, 0, 0, 20].into(), 20), 11));
        clients.turn();
        assert!(clients.busiest().is_empty());
    }
}
