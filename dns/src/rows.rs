//! Gets the rows for a name from a [`Source`]: those of this datacenter, of another one, or of the one that a prepared
//! query fails over to.

use crate::settings::Settings;
use crate::source::{NoDatacenter, Provenance, Source, Unavailable};
use crate::visible::VisibleRows;
use lictor_catalog::Execution;
use lictor_catalog::store::Scope;

/// Identifies the rows that an answer needs.
#[derive(Clone, Debug)]
pub(crate) struct Key {
    /// `None` for the local datacenter.
    pub(crate) datacenter: Option<String>,
    pub(crate) scope: Scope,
}

/// Where a store's rows come from.
#[derive(Clone, Copy, Default)]
pub(crate) struct RowOrigin<'a> {
    /// The datacenter that the query named, if it is not the local one.
    pub(crate) requested: Option<&'a str>,
    /// The datacenter that the rows came from, if it is not the local one. After a failover, it was not the one named.
    pub(crate) provenance: Option<Provenance<'a>>,
    /// See [`Source::is_incomplete`].
    pub(crate) is_incomplete: bool,
    /// See [`Source::requires_port_name`].
    pub(crate) requires_port_name: bool,
}

/// The result of looking for rows without waiting.
pub(crate) enum Loaded<T> {
    Rows(T),
    /// The query names a datacenter that does not exist.
    UnknownDatacenter,
    /// The rows must be fetched.
    Missing,
}

impl Key {
    pub(crate) fn row_origin<'a, S: Source>(&'a self, source: &S, rows: &'a S::Held) -> RowOrigin<'a> {
        RowOrigin {
            requested: self.datacenter.as_deref(),
            provenance: source.provenance(rows),
            is_incomplete: source.is_incomplete(rows),
            requires_port_name: source.requires_port_name(),
        }
    }

    fn execution(&self) -> Option<Execution> {
        let Scope::Prepared(name) = &self.scope else { return None };
        Some(Execution { name: name.clone(), ..Execution::default() })
    }

    pub(crate) fn visible<'a, S: Source>(&'a self, source: &S, rows: &'a S::Held) -> VisibleRows<'a> {
        VisibleRows::of(source, rows, &self.scope)
    }

    fn fails_over<S: Source>(&self, source: &S, rows: &S::Held) -> bool {
        self.execution().is_some_and(|execution| self.visible(source, rows).fails_over(&execution))
    }

    /// Whether a prepared query that fails over still has local instances, which are retained ones.
    fn finds_retained<S: Source>(&self, source: &S, rows: &S::Held) -> bool {
        self.execution()
            .and_then(|execution| self.visible(source, rows).execute(&execution))
            .is_some_and(|(_, instances)| !instances.is_empty())
    }

    /// Returns the rows if they are available without waiting.
    pub(crate) fn load<S: Source>(&self, source: &S, settings: &Settings) -> Result<Loaded<S::Held>, Unavailable> {
        let (datacenter, local) = match &self.datacenter {
            Some(remote_name) => (remote_name, None),
            None => match source.load(&self.scope)? {
                // The source takes the name of the local datacenter as a request to fail over.
                Some(local) if self.fails_over(source, &local) => (&settings.datacenter, Some(local)),
                Some(local) => return Ok(Loaded::Rows(local)),
                None => return Ok(Loaded::Missing),
            },
        };
        Ok(match source.load_remote(datacenter, &self.scope) {
            Ok(remote) => remote.map_or(Loaded::Missing, Loaded::Rows),
            Err(NoDatacenter) => local.map_or(Loaded::UnknownDatacenter, Loaded::Rows),
        })
    }
    /// Waits for the rows. `None` if the datacenter does not exist.
    pub(crate) async fn fetch<S: Source>(
        &self,
        source: &S,
        settings: &Settings,
    ) -> Result<Option<S::Held>, Unavailable> {
        match self.load(source, settings)? {
            Loaded::Rows(rows) => return Ok(Some(rows)),
            Loaded::UnknownDatacenter => return Ok(None),
            Loaded::Missing => {}
        }
        if let Some(remote_name) = &self.datacenter {
            return source.fetch_remote(remote_name, &self.scope).await;
        }
        let local = match source.load(&self.scope)? {
            Some(local) => local,
            None => source.fetch(self.scope.clone()).await?,
        };
        if !self.fails_over(source, &local) || source.load_remote(&settings.datacenter, &self.scope).is_err() {
            return Ok(Some(local));
        }
        match source.fetch_remote(&settings.datacenter, &self.scope).await {
            Err(Unavailable) if self.finds_retained(source, &local) => Ok(Some(local)),
            remote => Ok(remote?.or(Some(local))),
        }
    }
}
