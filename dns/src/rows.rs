//! Gets the rows for a name from a [`Source`]: those of this datacenter, of another one, or of the one that a prepared
//! query fails over to.

use crate::settings::Settings;
use crate::source::{NoDatacenter, Provenance, Source, Unavailable};
use crate::visible::VisibleRows;
use lictor_catalog::query::{Candidate, Origin};
use lictor_catalog::store::Scope;
use lictor_catalog::{Execution, Status};
use std::net::IpAddr;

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
    /// Whether the catalog may have rows that the store lacks. See [`Source::is_incomplete`].
    pub(crate) is_incomplete: bool,
    /// Whether `_PORT._tcp.NAME` selects only instances with a port, a tag or a service of that name.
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

    /// Whether the answer may come from another datacenter, although the name has none.
    pub(crate) const fn may_fail_over(&self) -> bool {
        self.datacenter.is_none() && matches!(self.scope, Scope::Prepared(_))
    }

    /// Whether all instances of the service are critical, ignoring tags, or the prepared query fails over.
    pub(crate) fn is_down<S: Source>(&self, source: &S, rows: &S::Held) -> bool {
        let rows = self.visible(source, rows);
        let is_critical = |instance: Candidate<'_>| instance.status() == Status::Critical;
        match &self.scope {
            Scope::Service(name) => rows.instances(name).all(is_critical),
            Scope::Connect(name) => rows.endpoints(name, Origin::Mesh).all(is_critical),
            _ => self.execution().is_some_and(|execution| rows.fails_over(&execution)),
        }
    }

    /// If it is the key of a service, tells the source whether the client has found a healthy instance.
    pub(crate) fn report_lookup<S: Source>(&self, source: &S, client: IpAddr, is_down: bool) {
        let (Scope::Service(name) | Scope::Connect(name)) = &self.scope else { return };
        if !is_down {
            source.looked_up(client, name);
        } else if self.datacenter.is_none() && matches!(self.scope, Scope::Service(_)) {
            source.missed(client, name);
        }
    }

    /// Replaces the local rows of a prepared query by those that it fails over to, if it does.
    pub(crate) fn fail_over<S: Source>(
        &self,
        source: &S,
        settings: &Settings,
        named: Loaded<S::Held>,
    ) -> Loaded<S::Held> {
        if !matches!(&named, Loaded::Rows(local) if self.may_fail_over() && self.is_down(source, local)) {
            return named;
        }
        match self.load_failover(source, settings) {
            Loaded::UnknownDatacenter => named,
            remote => remote,
        }
    }

    /// Returns the rows in the datacenter of the name, if they are available without waiting.
    pub(crate) fn load_named<S: Source>(&self, source: &S) -> Result<Loaded<S::Held>, Unavailable> {
        match &self.datacenter {
            Some(datacenter) => Ok(self.load_remote(source, datacenter)),
            None => Ok(source.load(&self.scope)?.map_or(Loaded::Missing, Loaded::Rows)),
        }
    }

    /// The rows that a prepared query fails over to, if cached. Naming the local datacenter asks the source for them.
    pub(crate) fn load_failover<S: Source>(&self, source: &S, settings: &Settings) -> Loaded<S::Held> {
        self.load_remote(source, &settings.datacenter)
    }

    fn load_remote<S: Source>(&self, source: &S, datacenter: &str) -> Loaded<S::Held> {
        match source.load_remote(datacenter, &self.scope) {
            Ok(remote) => remote.map_or(Loaded::Missing, Loaded::Rows),
            Err(NoDatacenter) => Loaded::UnknownDatacenter,
        }
    }

    /// Waits for the rows. `None` if the datacenter does not exist.
    pub(crate) async fn fetch<S: Source>(
        &self,
        source: &S,
        settings: &Settings,
    ) -> Result<Option<S::Held>, Unavailable> {
        match self.fetch_named(source).await? {
            Some(local) if self.may_fail_over() && self.is_down(source, &local) => {
                Ok(self.fetch_failover(source, settings, &local).await?.or(Some(local)))
            }
            rows => Ok(rows),
        }
    }

    /// As [`Self::fetch`], without failover.
    pub(crate) async fn fetch_named<S: Source>(&self, source: &S) -> Result<Option<S::Held>, Unavailable> {
        match (self.load_named(source)?, &self.datacenter) {
            (Loaded::Rows(rows), _) => Ok(Some(rows)),
            (Loaded::UnknownDatacenter, _) => Ok(None),
            (Loaded::Missing, Some(datacenter)) => source.fetch_remote(datacenter, &self.scope).await,
            (Loaded::Missing, None) => source.fetch(self.scope.clone()).await.map(Some),
        }
    }

    /// The rows of the datacenter that a prepared query fails over to. `None` if there is none, or if it is unavailable
    /// and `local` has retained instances.
    pub(crate) async fn fetch_failover<S: Source>(
        &self,
        source: &S,
        settings: &Settings,
        local: &S::Held,
    ) -> Result<Option<S::Held>, Unavailable> {
        match self.load_failover(source, settings) {
            Loaded::Rows(remote) => Ok(Some(remote)),
            Loaded::UnknownDatacenter => Ok(None),
            Loaded::Missing => match source.fetch_remote(&settings.datacenter, &self.scope).await {
                Err(Unavailable) if self.finds_retained(source, local) => Ok(None),
                remote => remote,
            },
        }
    }

    /// Whether a prepared query that fails over still has local instances, which are retained ones.
    fn finds_retained<S: Source>(&self, source: &S, rows: &S::Held) -> bool {
        self.execution()
            .and_then(|execution| self.visible(source, rows).execute(&execution))
            .is_some_and(|(_, instances)| !instances.is_empty())
    }
}
