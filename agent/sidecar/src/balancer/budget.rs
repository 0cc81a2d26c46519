//! A retry budget, so that retries cannot multiply the load on a failing service.

use lictor_base::time::Instant;

/// Retries that each request adds to the budget.
const PER_REQUEST: f64 = 0.2;
/// Retries that each second adds to the budget, for services with little traffic.
const PER_SECOND: f64 = 10.0;
const INITIAL: f64 = 100.0;
/// The most retries that the budget holds: enough for all requests in progress at an instance that dies.
const CAPACITY: f64 = 1000.0;

#[derive(Debug)]
pub(crate) struct RetryBudget {
    balance: f64,
    updated_at: Instant,
}

impl RetryBudget {
    pub(crate) const fn new(now: Instant) -> Self {
        Self { balance: INITIAL, updated_at: now }
    }

    /// Credits the budget for a request's first attempt.
    pub(crate) fn deposit(&mut self, now: Instant) {
        let earned = PER_REQUEST + now.since(self.updated_at).as_secs_f64() * PER_SECOND;
        self.balance = (self.balance + earned).min(CAPACITY);
        self.updated_at = self.updated_at.max(now);
    }

    pub(crate) fn allows_retry(&self) -> bool {
        self.balance >= 1.0
    }

    pub(crate) fn withdraw(&mut self) {
        self.balance -= 1.0;
    }
}
