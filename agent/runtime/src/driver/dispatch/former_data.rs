//! Saves the data that a restore replaces, in a server's data directory.
//!
//! The server that restores saves its state first, and refuses the restore if it cannot. A restore that is applied as
//! edits keeps later writes. Any other replaces them, so every server also saves the state just before its commit.

use super::Dispatcher;
use crate::os::clock;
use crate::storage::server_backups::SaveError;
use lictor_api::rpc::restore::SavedFile;
use lictor_api::rpc::transport::RpcError;
use lictor_core::archive;
use lictor_core::effect::ReplacedState;
use lictor_core::view::View;
use lictor_dispatch::authorize;
use lictor_dispatch::forward::{CALL_TIMEOUT, confirmed_view};
use lictor_dispatch::host::{Host as _, StateMachine as _};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// How long the response to a restore waits for the file with the replaced state.
const SAVE_TIMEOUT: Duration = Duration::from_mins(5);

/// The ID of the last restore whose replaced state this server has saved, with the saved file or the error.
pub(super) type LastSave = Option<(u64, Result<PathBuf, Arc<SaveError>>)>;

#[derive(Debug, thiserror::Error)]
pub(super) enum FormerDataError {
    #[error("{node} {cause}")]
    Save { node: String, cause: Arc<SaveError> },
    #[error("{0} has not finished saving")]
    Unfinished(String),
}

impl Dispatcher {
    /// Saves `view` before a restore replaces it. Returns the file's path; `None` without a data directory.
    pub(super) async fn save_former_data(&self, view: Arc<View>) -> Result<Option<PathBuf>, FormerDataError> {
        let Some(backups) = self.own_backups() else { return Ok(None) };
        let source = self.backup_source();
        let save =
            move || backups.save_before_restore(clock::unix_ms(), |file| archive::write(&view, source.clone(), file));
        let saved = tokio::task::spawn_blocking(save).await.ok();

        let path = self.saved_path(saved.map(|saved| saved.map_err(Arc::new)))?;
        tracing::info!(path = %path.display(), "saved the data that a restore is to replace");
        Ok(Some(path))
    }

    /// Saves all that is committed, for a client agent of 0.4.0.
    pub(crate) async fn save_before_restore(&self, token: &str) -> Result<SavedFile, RpcError> {
        let view = confirmed_view(self, clock::now() + CALL_TIMEOUT).await?;
        authorize::authorize_backup(self, &view, token).map_err(|error| RpcError::Denied(error.to_string()))?;
        let path = self.save_former_data(view).await.map_err(|error| RpcError::Denied(error.to_string()))?;
        Ok(path.map(|path| (self.facts().node_name.to_string(), path.display().to_string())))
    }

    /// Saves the state that a restore has replaced, in the background. Log compaction is suspended meanwhile.
    pub(crate) fn save_replaced(self: &Arc<Self>, replaced: ReplacedState) {
        let hold = self.handle.compaction_holds.subscribe();
        let dispatcher = Arc::clone(self);
        tokio::task::spawn_blocking(move || {
            let _hold = hold;
            let Some(backups) = dispatcher.own_backups() else { return };
            let ReplacedState { restore, unix_ms, store } = replaced;
            let view = View { applied: store.index(), store, ..View::clone(&dispatcher.view()) };
            let source = dispatcher.backup_source();

            let write = |file: &mut dyn Write| archive::write(&view, source.clone(), file);
            let saved = backups.save_replaced(unix_ms, view.applied, write);
            match &saved {
                Ok(path) => tracing::info!(path = %path.display(), "saved the data that a restore has replaced"),
                Err(error) => tracing::error!("the data that a restore has replaced is not saved: {error}"),
            }
            dispatcher.last_save.send_replace(Some((restore, saved.map_err(Arc::new))));
        });
    }

    /// Waits for the file with the state that this restore has replaced, and removes the `earlier` one.
    pub(super) async fn supersede_former_data(&self, restore: u64, earlier: &Path) -> Result<PathBuf, FormerDataError> {
        let mut saves = self.last_save.subscribe();
        let saved = async {
            let last = saves.wait_for(|last| last.as_ref().is_some_and(|(id, _)| *id == restore)).await;
            last.ok()?.clone().map(|(_, saved)| saved)
        };
        let path = self.saved_path(tokio::time::timeout(SAVE_TIMEOUT, saved).await.ok().flatten())?;

        if path != earlier {
            // Ignore a failure: the superseded file only wastes space.
            let _ = tokio::fs::remove_file(earlier).await;
        }
        Ok(path)
    }

    fn saved_path(&self, saved: Option<Result<PathBuf, Arc<SaveError>>>) -> Result<PathBuf, FormerDataError> {
        let node = self.facts().node_name.to_string();
        match saved {
            Some(saved) => saved.map_err(|cause| FormerDataError::Save { node, cause }),
            None => Err(FormerDataError::Unfinished(node)),
        }
    }
}
