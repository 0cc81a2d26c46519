//! Reports of traffic, while leaders fail.

use super::{CLIENTS, cluster};
use crate::production::Token;
use crate::scenarios::network::each_seed;
use crate::{SECOND, World};
use lictor_api::call::Method;
use lictor_api::http::traffic::PATH;
use lictor_api::http::wire::traffic::WireTraffic;
use lictor_base::rng::Rng;
use serde_json::json;

impl World {
    /// Each client agent's sidecar reports one call a second, at its own second of an interval.
    fn report_traffic(&mut self, second: usize) {
        let targets = json!([{"Service": "web", "Calls": 60, "Undelivered": 60, "LastFailure": "cannot connect"}]);
        let body = json!({"Service": "web", "ID": "web", "WindowMs": 60_000, "IntervalMs": 10_000, "Targets": targets});
        if CLIENTS.contains(&(second % 10)) {
            let target = format!("{PATH}?token={}", Token::of_service("web").secret());
            self.call(second % 10, Method::Put, &target, &body.to_string());
        }
        self.run(SECOND);
    }

    /// The total rate, if a leader calls its list complete.
    fn complete_rate(&mut self) -> Option<f64> {
        let target = format!("{PATH}?token={}", Token::Management.secret());
        let reply = self.answer(self.leader()?, Method::Get, &target, "", SECOND / 10)?;
        let traffic: WireTraffic = serde_json::from_slice(&reply.body).ok()?;
        traffic.incomplete.is_empty().then(|| traffic.rows.iter().map(|row| row.rates.total()).sum())
    }

    fn warns_of_calls(&mut self) -> bool {
        let troubles = self.read(3, Token::Management, "/v1/health/troubles", "").body;
        String::from_utf8_lossy(&troubles)
            .contains("100 % of the calls from web to web are undelivered: cannot connect")
    }
}

#[test]
fn a_complete_list_has_all_calls_whatever_happens_to_leaders_and_reports_write_nothing() {
    each_seed(1, |algorithm, seed| {
        let mut world = cluster(algorithm, seed, false);
        let mut rng = Rng::new(seed);
        (0..20).for_each(|second| world.report_traffic(second));

        for round in 0..5 {
            if round == 0 {
                let leader = world.leader().unwrap();
                world.crash(leader, true);
                world.start_later(leader, 4 * SECOND);
            } else {
                world.disturb_servers(&mut rng);
            }
            let mut rate = None;
            for second in 0..50 {
                world.report_traffic(second);
                rate = world.complete_rate();
                assert!(
                    rate.is_none_or(|rate| rate == CLIENTS.len() as f64),
                    "round {round}, second {second}: {rate:?}"
                );
            }
            assert!(rate.is_some() && world.warns_of_calls(), "round {round}");
            assert_eq!(world.offered().len(), CLIENTS.len());
        }

        world.net.heal();
        world.run(60 * SECOND);
        assert!(!world.warns_of_calls());
        let index = world.newest_store().index().0;
        (0..100).for_each(|second| world.report_traffic(second));
        let written = world.newest_store().index().0 - index;
        assert!(written < 30, "60 reports, and {written} entries, which should only be coordinates");
    });
}
