//! Runs the reports of service dependencies (`tasks/dependencies.rs`).

use crate::driver::dispatch::Dispatcher;
use lictor_dispatch::tasks;
use std::sync::Arc;

/// Writes new dependencies to the catalog, as long as the agent runs.
pub(crate) async fn run(dispatcher: Arc<Dispatcher>) {
    tasks::dependencies::run(&*dispatcher, &dispatcher.dependencies).await;
}
