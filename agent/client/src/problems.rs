//! Keeps a retried operation from logging the same problem again and again.

use std::cell::RefCell;

/// The current problems, sorted. Remembering them lets a retry loop log each problem only once.
#[derive(Default)]
pub struct ProblemLog(RefCell<Vec<String>>);

impl ProblemLog {
    /// Replaces the current problems, and logs a warning for each new one.
    pub fn log(&self, problems: impl IntoIterator<Item = impl ToString>) {
        let mut problems: Vec<_> = problems.into_iter().map(|problem| problem.to_string()).collect();
        problems.sort_unstable();
        for problem in problems.iter().filter(|problem| self.0.borrow().binary_search(problem).is_err()) {
            tracing::warn!("{problem}");
        }
        self.0.replace(problems);
    }

    /// Replaces the current problems with this one, without logging it. Returns whether it is new.
    pub fn set(&self, problem: &str) -> bool {
        self.0.replace(vec![problem.to_owned()]) != [problem]
    }

    /// Forgets all problems. Returns whether there were any.
    pub fn clear(&self) -> bool {
        !self.0.take().is_empty()
    }
}
