//! `service-router` and `service-splitter`.

use crate::mesh::document::{count_set, first_repeat, or, validate_methods, validate_path};
use crate::mesh::{DEFAULT, Invalid, Meta, TextDuration, Weight};
use std::collections::{BTreeMap, BTreeSet};

document! {
    /// Sends a service's requests to the destination of the first route that matches.
    ServiceRouter {
        name: String = "Name",
        routes: Vec<Route> = "Routes",
        meta: Meta = "Meta" omitempty,
    }

    /// One rule of a router.
    Route {
        /// The requests that take this route; `None` matches every request.
        matcher: Option<RouteMatch> = "Match" omitempty,
        /// Where the requests go; `None` means the router's own service.
        destination: Option<RouteDestination> = "Destination" omitempty,
    }

    /// The requests of a route, by protocol.
    RouteMatch {
        http: Option<HttpMatch> = "HTTP" omitempty,
    }

    /// Conditions that must all hold.
    HttpMatch {
        path_exact: String = "PathExact" omitempty,
        path_prefix: String = "PathPrefix" omitempty,
        path_regex: String = "PathRegex" omitempty,
        case_insensitive: bool = "CaseInsensitive" omitempty,
        header: Vec<HeaderMatch> = "Header" omitempty,
        query_param: Vec<QueryMatch> = "QueryParam" omitempty,
        methods: Vec<String> = "Methods" omitempty,
    }

    /// A condition on a header, in a route or an intention.
    HeaderMatch {
        name: String = "Name",
        present: bool = "Present" omitempty,
        exact: String = "Exact" omitempty,
        prefix: String = "Prefix" omitempty,
        suffix: String = "Suffix" omitempty,
        /// In intentions only.
        contains: String = "Contains" omitempty,
        regex: String = "Regex" omitempty,
        invert: bool = "Invert" omitempty,
        /// In intentions only.
        ignore_case: bool = "IgnoreCase" omitempty,
    }

    /// A condition on a query parameter.
    QueryMatch {
        name: String = "Name",
        present: bool = "Present" omitempty,
        exact: String = "Exact" omitempty,
        regex: String = "Regex" omitempty,
    }

    /// Where and how a route sends requests.
    RouteDestination {
        service: String = "Service" omitempty,
        service_subset: String = "ServiceSubset" omitempty,
        namespace: String = "Namespace" omitempty,
        partition: String = "Partition" omitempty,
        prefix_rewrite: String = "PrefixRewrite" omitempty,
        request_timeout: TextDuration = "RequestTimeout" omitempty,
        idle_timeout: TextDuration = "IdleTimeout" omitempty,
        num_retries: u32 = "NumRetries" omitempty,
        retry_on_connect_failure: bool = "RetryOnConnectFailure" omitempty,
        retry_on: Vec<String> = "RetryOn" omitempty,
        retry_on_status_codes: Vec<u32> = "RetryOnStatusCodes" omitempty,
        request_headers: Option<HeaderModifiers> = "RequestHeaders" omitempty,
        response_headers: Option<HeaderModifiers> = "ResponseHeaders" omitempty,
    }

    /// Changes to the headers of a message.
    HeaderModifiers {
        add: BTreeMap<String, String> = "Add" omitempty,
        set: BTreeMap<String, String> = "Set" omitempty,
        remove: Vec<String> = "Remove" omitempty,
    }

    /// Divides a service's requests by weight.
    ServiceSplitter {
        name: String = "Name",
        splits: Vec<Split> = "Splits",
        meta: Meta = "Meta" omitempty,
    }

    /// One share of a splitter.
    Split {
        weight: Weight = "Weight",
        service: String = "Service" omitempty,
        service_subset: String = "ServiceSubset" omitempty,
        request_headers: Option<HeaderModifiers> = "RequestHeaders" omitempty,
        response_headers: Option<HeaderModifiers> = "ResponseHeaders" omitempty,
    }
}

/// The values of `RetryOn`, which are Envoy's.
const RETRY_CONDITIONS: [&str; 12] = [
    "5xx",
    "cancelled",
    "connect-failure",
    "deadline-exceeded",
    "envoy-ratelimited",
    "gateway-error",
    "internal",
    "refused-stream",
    "reset",
    "resource-exhausted",
    "retriable-4xx",
    "unavailable",
];

impl ServiceRouter {
    pub(super) fn normalize(&mut self) {
        let matchers = self.routes.iter_mut().filter_map(|route| route.matcher.as_mut()?.http.as_mut());
        matchers.flat_map(|http| &mut http.methods).for_each(|method| method.make_ascii_uppercase());
    }

    pub(super) fn validate(&self) -> Result<(), Invalid> {
        let validate = |(at, route): (usize, &Route)| route.validate().map_err(|e| e.after(format!("Route[{at}] ")));
        self.routes.iter().enumerate().try_for_each(validate)
    }

    pub(super) fn destinations(&self) -> impl Iterator<Item = &str> {
        self.routes.iter().filter_map(|route| Some(&*route.destination.as_ref()?.service))
    }
}

impl Route {
    /// Whether the route matches every request, so that later routes are unreachable.
    pub(crate) fn matches_all(&self) -> bool {
        self.http().is_none_or(|http| {
            let has_any_path = http.path_exact.is_empty()
                && matches!(&*http.path_prefix, "" | "/")
                && matches!(http.path_regex.trim_start_matches('^').trim_end_matches('$'), "" | ".*" | "/.*");
            has_any_path && http.header.is_empty() && http.query_param.is_empty() && http.methods.is_empty()
        })
    }

    /// The route's conditions on an HTTP request; `None` if it matches every request.
    pub fn http(&self) -> Option<&HttpMatch> {
        self.matcher.as_ref()?.http.as_ref()
    }

    fn validate(&self) -> Result<(), Invalid> {
        self.http().map_or(Ok(()), HttpMatch::validate)?;
        let Some(destination) = &self.destination else { return Ok(()) };
        let has_prefix = self.http().is_some_and(|http| count_set(&[&http.path_exact, &http.path_prefix]) > 0);
        ensure!(
            destination.prefix_rewrite.is_empty() || has_prefix,
            "cannot make use of PrefixRewrite without configuring either PathExact or PathPrefix"
        );
        for condition in &destination.retry_on {
            ensure!(RETRY_CONDITIONS.contains(&&**condition), "contains an invalid retry condition: {condition:?}");
        }
        for scope in [&destination.namespace, &destination.partition] {
            ensure!(or(scope, DEFAULT) == DEFAULT, "names {scope:?}, but the only namespace and partition is default");
        }
        Ok(())
    }
}

impl HttpMatch {
    fn validate(&self) -> Result<(), Invalid> {
        validate_path("PathExact", &self.path_exact)?;
        validate_path("PathPrefix", &self.path_prefix)?;
        ensure!(
            count_set(&[&self.path_exact, &self.path_prefix, &self.path_regex]) <= 1,
            "should only contain at most one of PathExact, PathPrefix, or PathRegex"
        );

        for (at, header) in self.header.iter().enumerate() {
            ensure!(!header.name.is_empty(), "Header[{at}] missing required Name field");
            ensure!(
                header.conditions() == 1 && header.contains.is_empty() && !header.ignore_case,
                "Header[{at}] should only contain one of Present, Exact, Prefix, Suffix, or Regex"
            );
        }

        for (at, param) in self.query_param.iter().enumerate() {
            ensure!(!param.name.is_empty(), "QueryParam[{at}] missing required Name field");
            ensure!(
                usize::from(param.present) + count_set(&[&param.exact, &param.regex]) == 1,
                "QueryParam[{at}] should only contain one of Present, Exact, or Regex"
            );
        }

        validate_methods(&self.methods)
    }
}

impl HeaderMatch {
    pub(super) fn conditions(&self) -> usize {
        usize::from(self.present) + count_set(&[&self.exact, &self.prefix, &self.suffix, &self.contains, &self.regex])
    }
}

impl HeaderModifiers {
    /// The changes of `first`, then those of `second`.
    pub(in crate::mesh) fn combine(first: Option<&Self>, second: Option<&Self>) -> Option<Self> {
        let (Some(first), Some(second)) = (first, second) else { return first.or(second).cloned() };
        let mut both = first.clone();
        both.add.extend(second.add.clone());
        both.set.extend(second.set.clone());
        let removed: BTreeSet<_> = first.remove.iter().collect();
        both.remove.extend(second.remove.iter().filter(|name| !removed.contains(name)).cloned());
        Some(both)
    }
}

impl ServiceSplitter {
    pub(super) fn validate(&self) -> Result<(), Invalid> {
        ensure!(!self.splits.is_empty(), "no splits configured");
        let destinations = self.splits.iter().map(|split| (or(&split.service, &self.name), &split.service_subset));
        if let Some((service, subset)) = first_repeat(destinations) {
            return Err(Invalid(format!(
                "split destination occurs more than once: service={service:?}, subset={subset:?}, namespace=\"\", partition=\"\""
            )));
        }
        let sum: i64 = self.splits.iter().map(|split| i64::from(split.weight.0)).sum();
        ensure!(
            sum == i64::from(Weight::FULL.0),
            "the sum of all split weights must be 100, not {:.6}",
            sum as f64 / 100.0
        );
        Ok(())
    }
}
