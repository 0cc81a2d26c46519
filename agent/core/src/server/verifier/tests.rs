//! The decisions of server 1, from given reports. Their exchange is tested in the simulator.

use super::*;
use lictor_consensus::{LogEnd, Member, Members};

const NOW: Instant = Instant(0);

fn end(index: u64) -> LogEnd {
    LogEnd::parse(&format!("5.{index}")).unwrap()
}

/// Of a log that ends at index 10.
fn status(voters: u64) -> Status {
    let voters = (1..=voters).map(|id| Member { engine: EngineId(id), node: Uuid::from_u128(id.into()) }).collect();
    Status { epoch: 5, end: end(10), members: Members { voters, learners: Vec::new() }, ..Status::default() }
}

/// The reports are those of servers 2, 3 and so on.
fn verifier(integrity: Integrity, reports: impl IntoIterator<Item = ReplicaReport>) -> Verifier {
    let mut verifier = Verifier::new(EngineId(1), 0);
    verifier.set_integrity(integrity, 5);
    for (from, report) in (2..).map(EngineId).zip(reports) {
        let report = ReplicaReport { from, echo: report.echo.or(Some(verifier.nonce)), ..report };
        verifier.peers.insert(from, PeerState { conflict: report.conflict, report, received: NOW, agrees: None });
    }
    verifier
}

fn log(index: u64) -> ReplicaReport {
    ReplicaReport { end: end(index), voters: voters(&status(3)).collect(), ..ReplicaReport::default() }
}

#[test]
fn a_torn_log_elects_only_with_a_log_that_has_all_it_may_have_lost() {
    let partners = |reports: &[ReplicaReport]| {
        let mut torn = verifier(Integrity::Torn, reports.to_vec());
        torn.confirm(&status(3), NOW).unwrap();
        [2, 3].map(|peer| torn.may_elect_with(EngineId(peer), &status(3)))
    };
    assert_eq!(partners(&[log(11)]), [false, false], "the absent server may have more");
    assert_eq!(partners(&[log(11), log(12)]), [false, true]);
    assert_eq!(partners(&[log(9), log(10)]), [true, true], "nothing was lost");
    assert_eq!(
        partners(&[log(9), ReplicaReport { echo: Some(77), ..log(10) }]),
        [false, false],
        "from before the loss"
    );
    assert_eq!(partners(&[ReplicaReport { led: Some(5), ..log(11) }]), [true, false]);
    assert_eq!(partners(&[ReplicaReport { led: Some(4), ..log(11) }]), [false, false]);
    assert_eq!(partners(&[log(11), log(9), log(12)]), [true, false], "a learner has the longest log");
    let grown = ReplicaReport { voters: voters(&status(4)).collect(), ..log(12) };
    assert_eq!(partners(&[log(11), grown]), [false, false], "the lost entries have added a voter");
}

#[test]
fn the_only_voter_goes_on_after_a_torn_write_but_not_after_a_cut() {
    let mut torn = verifier(Integrity::Torn, []);
    assert_eq!((torn.confirm(&status(1), NOW), torn.integrity()), (Ok(()), Integrity::Intact));
    assert_eq!(verifier(Integrity::Shortened, []).confirm(&status(1), NOW), Err(DivergenceError::Shortened));
}

#[test]
fn only_a_present_majority_with_one_comparable_digest_outvotes() {
    let own = Digest { version: 1, index: Index(10), hash: 1 };
    let other = Digest { hash: 2, ..own };
    let is_outvoted = |voters, digests: &[Digest], now| {
        let reports = digests.iter().map(|digest| ReplicaReport { digest: Some(*digest), ..log(10) });
        let mut verifier = verifier(Integrity::Intact, reports);
        verifier.set_digest(own);
        verifier.is_outvoted(&status(voters), now)
    };
    assert!(is_outvoted(3, &[other; 2], NOW));
    assert!(!is_outvoted(3, &[other; 2], NOW + ABSENT_AFTER));
    assert!(!is_outvoted(2, &[other], NOW));
    assert!(!is_outvoted(4, &[other, other, own], NOW));
    assert!(!is_outvoted(3, &[other, Digest { hash: 3, ..own }], NOW));
    assert!(!is_outvoted(3, &[Digest { version: 2, ..other }; 2], NOW));
    assert!(!is_outvoted(3, &[Digest { index: Index(11), ..other }; 2], NOW));
}

#[test]
fn conflicting_logs_outvote_only_under_one_leader() {
    let is_outvoted = |leaders: [Option<u64>; 2]| {
        let report =
            |leader: Option<u64>| ReplicaReport { leader: leader.map(EngineId), conflict: Some(Index(9)), ..log(10) };
        verifier(Integrity::Intact, leaders.map(report)).is_outvoted(&status(3), NOW)
    };
    assert_eq!([[Some(2); 2], [Some(2), None], [None; 2]].map(is_outvoted), [true, false, false]);
}
