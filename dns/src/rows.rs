//! Gets the rows for a name from a [`Source`]: those of this datacenter, of another one, or of the one that a prepared
//! query fails over to.

use crate::settings::Settings;
use crate::source::{NoDatacenter, Provenance, Source, Unavailable};
use lictor_catalog::store::Scope;
use lictor_catalog::{AllowAll, Execution, Store, query};

/// Names the rows for an answer.
#[derive(Clone, Debug)]
pub(crate) struct Key {
    /// `None` for this one.
    pub(crate) datacenter: Option<String>,
    pub(crate) scope: Scope,
}

/// The datacenters behind a store.
#[derive(Clone, Copy, Default)]
pub(crate) struct Place<'a> {
    /// The one that it was requested from, if that is another.
    pub(crate) asked: Option<&'a str>,
    /// The one that its rows are from, if that is another.
    pub(crate) provenance: Option<Provenance<'a>>,
}

/// `None` inside: there is no such datacenter.
pub(crate) type Rows<S> = Option<<S as Source>::Held>;

impl Key {
    pub(crate) fn place<'a, S: Source>(&'a self, source: &S, rows: &'a S::Held) -> Place<'a> {
        Place { asked: self.datacenter.as_deref(), provenance: source.provenance(rows) }
    }

    fn execution(&self) -> Option<Execution> {
        let Scope::Prepared(name) = &self.scope else { return None };
        Some(Execution { name: name.clone(), ..Execution::default() })
    }

    fn fails_over(&self, rows: &Store) -> bool {
        self.execution().and_then(|execution| query::failover(rows, &execution, &AllowAll)).is_some()
    }

    /// For a query that fails over.
    fn finds_retained(&self, rows: &Store) -> bool {
        self.execution()
            .and_then(|execution| query::execute(rows, &execution, &AllowAll))
            .is_some_and(|found| !found.instances.is_empty())
    }

    /// `Ok(None)`: they must be fetched.
    pub(crate) fn load<S: Source>(&self, source: &S, settings: &Settings) -> Result<Option<Rows<S>>, Unavailable> {
        let (datacenter, own) = match &self.datacenter {
            Some(other) => (other, None),
            None => match source.load(&self.scope)? {
                Some(own) if self.fails_over(&own) => (&settings.datacenter, Some(own)),
                own => return Ok(own.map(Some)),
            },
        };
        Ok(match source.load_remote(datacenter, &self.scope) {
            Ok(remote) => remote.map(Some),
            Err(NoDatacenter) => Some(own),
        })
    }

    pub(crate) async fn fetch<S: Source>(&self, source: &S, settings: &Settings) -> Result<Rows<S>, Unavailable> {
        if let Some(rows) = self.load(source, settings)? {
            return Ok(rows);
        }
        if let Some(other) = &self.datacenter {
            return source.fetch_remote(other, &self.scope).await;
        }
        let own = match source.load(&self.scope)? {
            Some(own) => own,
            None => source.fetch(self.scope.clone()).await?,
        };
        if !self.fails_over(&own) || source.load_remote(&settings.datacenter, &self.scope).is_err() {
            return Ok(Some(own));
        }
        match source.fetch_remote(&settings.datacenter, &self.scope).await {
            Err(Unavailable) if self.finds_retained(&own) => Ok(Some(own)),
            remote => Ok(remote?.or(Some(own))),
        }
    }
}
