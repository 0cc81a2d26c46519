//! Which engine a cluster runs. That is chosen at the bootstrap and is part of the cluster's id, so it is promised,
//! stored, gossiped and checked wherever the id is.

use super::paxos::{self, Paxos};
use super::raft::{self, Raft};
use super::store::Recovered;
use super::{Config, Engine, Members, RecoverError, Snapshot};
use lictor_base::rng::Rng;
use std::fmt;
use uuid::{Builder, Uuid, Version};

/// The bit of a Paxos cluster's id that is set if the cluster runs Paxos, and clear if it fell back to Raft.
const RUNS_PAXOS: u128 = 1;

/// A consensus algorithm.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Algorithm {
    #[default]
    Raft,
    Paxos,
}

/// A server's configuration does not fit its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the server has consensus = \"{configured}\", but its cluster runs \"{running}\": set consensus = \"{running}\" there, or \
     move the catalog to a new cluster with `lictor snapshot save` and `restore`"
)]
pub struct Mismatch {
    configured: Algorithm,
    running: Algorithm,
}

impl Algorithm {
    pub const ALL: [Self; 2] = [Self::Raft, Self::Paxos];

    /// The value of `consensus` in the configuration.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Raft => "raft",
            Self::Paxos => "paxos",
        }
    }

    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|algorithm| algorithm.name() == name)
    }

    /// Makes the id of a new cluster with this many servers from the random UUID `drawn`. The id is a UUID of version 4
    /// with Raft, and of version 8 with Paxos. A single server runs Raft regardless of its configuration.
    pub fn cluster_id(self, drawn: Uuid, servers: usize) -> Uuid {
        let marked = drawn.as_u128() & !RUNS_PAXOS | if servers > 1 { RUNS_PAXOS } else { 0 };
        match self {
            Self::Raft => drawn,
            Self::Paxos => Builder::from_u128(marked).with_version(Version::Custom).into_uuid(),
        }
    }

    /// The algorithm that the cluster's first servers were configured with.
    pub fn chosen_by(cluster: Uuid) -> Self {
        if cluster.get_version() == Some(Version::Custom) { Self::Paxos } else { Self::Raft }
    }

    /// The algorithm that the cluster runs.
    pub fn of(cluster: Uuid) -> Self {
        if cluster.as_u128() & RUNS_PAXOS == 0 { Self::Raft } else { Self::chosen_by(cluster) }
    }

    /// Checks that a server configured with this algorithm may belong to `cluster`. A cluster that fell back from Paxos
    /// to Raft accepts both, so that no configuration must be edited in the middle of a recovery.
    pub fn fits(self, cluster: Uuid) -> Result<(), Mismatch> {
        let running = Self::of(cluster);
        if self == running || self == Self::chosen_by(cluster) {
            Ok(())
        } else {
            Err(Mismatch { configured: self, running })
        }
    }

    /// The state in which every first server of a cluster starts: a snapshot at index 1, with these members and an empty
    /// catalog. Written by [`Write::Install`](super::Write::Install) with no chunks, beside the cluster id.
    ///
    /// Since the log starts above zero, every later server receives a snapshot, and with it the members. None replays
    /// the log from its beginning, which does not name them.
    pub fn bootstrap(self, members: &Members) -> Snapshot {
        match self {
            Self::Raft => raft::bootstrap(members),
            Self::Paxos => paxos::bootstrap(members),
        }
    }

    /// Creates an engine of this kind: the [`Make`](super::Make) of the program.
    ///
    /// # Errors
    /// [`RecoverError`] when the parts do not fit together.
    pub fn make(self, found: &Recovered, config: &Config, rng: Rng) -> Result<Box<dyn Engine + Send>, RecoverError> {
        Ok(match self {
            Self::Raft => Box::new(Raft::new(found, config.clone(), rng)?),
            Self::Paxos => Box::new(Paxos::new(found, config.clone())?),
        })
    }
}

impl fmt::Display for Algorithm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::Algorithm::{Paxos, Raft};
    use super::*;

    #[test]
    fn the_id_of_a_cluster_says_what_it_runs_and_which_servers_fit() {
        let mut rng = Rng::new(1);
        for drawn in std::iter::repeat_with(|| rng.uuid()).take(64) {
            let classify = |cluster| (Algorithm::of(cluster), Raft.fits(cluster).is_ok(), Paxos.fits(cluster).is_ok());
            assert_eq!(Raft.cluster_id(drawn, 3), drawn, "as every release draws it");
            assert_eq!(classify(drawn), (Raft, true, false));
            assert_eq!(classify(Paxos.cluster_id(drawn, 2)), (Paxos, false, true));
            assert_eq!(classify(Paxos.cluster_id(drawn, 1)), (Raft, true, true));
        }
    }
}
