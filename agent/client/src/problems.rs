//! Keeps a retried operation from logging the same problem again and again.

use std::cell::RefCell;

/// The problems that were logged and still last, in sorted order.
#[derive(Default)]
pub struct ProblemLog(RefCell<Vec<String>>);

impl ProblemLog {
    /// Replaces all problems, and warns of the new ones.
    pub fn log(&self, problems: impl IntoIterator<Item = impl ToString>) {
        let mut problems: Vec<_> = problems.into_iter().map(|problem| problem.to_string()).collect();
        problems.sort_unstable();
        for problem in problems.iter().filter(|problem| self.0.borrow().binary_search(problem).is_err()) {
            tracing::warn!("{problem}");
        }
        self.0.replace(problems);
    }

    /// Replaces all problems with this one. Returns whether it is new, for a caller that logs it by itself.
    pub fn set(&self, problem: &str) -> bool {
        self.0.replace(vec![problem.to_owned()]) != [problem]
    }

    /// Returns whether there was a problem.
    pub fn clear(&self) -> bool {
        !self.0.take().is_empty()
    }
}
