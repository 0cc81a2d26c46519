//! Matches `expect` outside the threads that serve gossip and requests.
//!
//! A match can take a second, and cannot be interrupted. So each cost class has its own queue, where cheap matches
//! never wait for expensive ones, and a service has at most one match in each queue.

use crate::os::clock;
use lictor_base::sync::lock;
use lictor_base::time::Instant;
use lictor_local::checks::Outcome;
use lictor_local::checks::protocol::{COST_CLASSES, Pattern};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

static QUEUES: [Semaphore; COST_CLASSES] = [const { Semaphore::const_new(1) }; COST_CLASSES];

/// One service's semaphores, one for each cost class. Each lets one match at a time into that class's queue.
type ServiceSlots = [Semaphore; COST_CLASSES];

/// The queue slots of each service that has a check with an `expect` pattern in progress.
#[derive(Debug, Default)]
pub(super) struct Turns(Mutex<BTreeMap<Arc<str>, Weak<ServiceSlots>>>);

/// The `expect` pattern of one run of a check, with its service's queue slots.
pub(super) struct Matcher {
    pattern: Arc<Pattern>,
    places: Arc<ServiceSlots>,
}

impl Turns {
    pub(super) fn matcher(&self, pattern: Pattern, service: Arc<str>) -> Matcher {
        let mut services = lock(&self.0);
        let places = services.get(&service).and_then(Weak::upgrade).unwrap_or_else(|| {
            let places = Arc::new(std::array::from_fn(|_| Semaphore::new(1)));
            services.retain(|_, places| places.strong_count() > 0);
            services.insert(service, Arc::downgrade(&places));
            places
        });
        Matcher { pattern: Arc::new(pattern), places }
    }
}

impl Matcher {
    pub(super) fn as_str(&self) -> &str {
        self.pattern.as_str()
    }

    /// Whether `response` matches. At the deadline, fails with an outcome that does not count against the service.
    pub(super) async fn matches(&self, response: Vec<u8>, deadline: Instant) -> Result<bool, Outcome> {
        let pattern = Arc::clone(&self.pattern);
        let class = pattern.cost_class(&response);
        let run = async {
            let _place = self.places[class].acquire().await.ok()?;
            let turn = QUEUES[class].acquire().await.ok()?;
            let work = move || {
                let _turn = turn;
                pattern.matches(&response)
            };
            spawn_blocking(work).await.ok()
        };
        let lack = || Outcome::Lacking("expect was not matched within the timeout; simplify the patterns".to_owned());
        timeout(deadline.since(clock::now()), run).await.ok().flatten().ok_or_else(lack)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;
    use futures_util::stream::{FuturesUnordered, StreamExt as _};
    use std::time::Duration;

    #[test]
    fn a_service_waits_for_one_match_of_each_other_service() {
        // With one thread, a result is reported before the next match runs. Only that match can then overtake it.
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().max_blocking_threads(1).build();
        let order = runtime.unwrap().block_on(order_of_results());
        assert!(order[..3].contains(&"one"), "{order:?}");
    }

    async fn order_of_results() -> Vec<&'static str> {
        let turns = Turns::default();
        let run = async |service: &'static str| {
            let matcher = turns.matcher(Pattern::new("ok").unwrap(), service.into());
            assert_eq!(matcher.matches(b"ok".to_vec(), clock::now() + Duration::from_secs(60)).await, Ok(true));
            service
        };
        let runs: FuturesUnordered<_> = std::iter::repeat_n("many", 20).chain(["one"]).map(run).collect();
        let turn = QUEUES[0].acquire().await.unwrap();
        let mut order = runs.collect::<Vec<_>>();
        assert!((&mut order).now_or_never().is_none());
        drop(turn);
        order.await
    }
}
