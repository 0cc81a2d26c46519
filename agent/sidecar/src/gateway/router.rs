//! The hosts and rules of one listener, compiled into what each request needs.

use super::services::Service;
use crate::mesh::matcher::Matcher;
use crate::mesh::path::{Normalization, Normalized, interpretations_for, other_interpretations, replace_path};
use crate::mesh::routes::{RouteError, header_changes, retries};
use crate::mesh::splits::Splits;
use crate::proxy::{ForwardingPolicy, HeaderChanges, Plan, Rejection};
use http::{HeaderMap, HeaderValue, Request, StatusCode, Version, header, request};
use lictor_base::rng::Rng;
use lictor_catalog::mesh::gateway::{self, HTTPS_PORT, Table, patterns_of};
use lictor_catalog::mesh::{HeaderModifiers, HttpMatch, TextDuration};
use lictor_runtime::os::clock;
use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// The length, in bytes, above which a path with several interpretations is refused, since each must be matched.
const AMBIGUOUS_PATH_MAX: usize = 2048;

/// The rules of each host, by its pattern.
#[derive(Default)]
pub(super) struct Hosts(HashMap<String, Arc<[Rule]>>);

struct Rule {
    /// `None` if the conditions do not compile. The rule then takes every request, so that none reaches a wider one.
    matcher: Option<Matcher>,
    /// The length of its path prefix; `None` if it matches whole paths.
    prefix_length: Option<usize>,
    /// The matches of one rule share their action.
    action: Arc<Action>,
}

enum Action {
    Forward(Splits<Backend>),
    Redirect { target: gateway::Redirect, headers: Vec<HeaderChanges> },
    Refuse(Rejection),
}

struct Backend {
    service: Arc<Service>,
    rewrite: String,
    request_headers: Vec<HeaderChanges>,
    forwarding: Arc<ForwardingPolicy>,
}

/// How a request has arrived.
#[derive(Clone, Copy)]
pub(super) struct Origin<'a> {
    /// The normalized host.
    pub(super) host: &'a str,
    /// The port that the request names, with its colon; or empty.
    pub(super) port: &'a str,
    pub(super) is_tls: bool,
}

/// Compiles the listeners of one table. Hosts that share their rules there share them here, and so their splits.
pub(super) struct Compiler<'a> {
    table: &'a Table,
    service: &'a dyn Fn(&str) -> Arc<Service>,
    rng: Rng,
    rules: HashMap<*const [gateway::Rule], Arc<[Rule]>>,
    actions: HashMap<*const gateway::Action, Arc<Action>>,
}

impl<'a> Compiler<'a> {
    pub(super) fn new(table: &'a Table, service: &'a dyn Fn(&str) -> Arc<Service>) -> Self {
        Self { table, service, rng: Rng::new(clock::now().0), rules: HashMap::new(), actions: HashMap::new() }
    }

    pub(super) fn hosts(&mut self, hosts: &BTreeMap<String, gateway::Rules>) -> Hosts {
        let mut compiled = HashMap::new();
        for (host, rules) in hosts {
            let known = self.rules.get(&Arc::as_ptr(rules)).cloned();
            let own = known.unwrap_or_else(|| rules.iter().map(|rule| self.rule(rule)).collect());
            self.rules.insert(Arc::as_ptr(rules), Arc::clone(&own));
            compiled.insert(host.clone(), own);
        }
        Hosts(compiled)
    }

    fn rule(&mut self, rule: &gateway::Rule) -> Rule {
        let prefix_length = Some(rule.conditions.path_prefix.len()).filter(|length| *length > 0);
        let matcher = match Matcher::of_route(&rule.conditions) {
            Ok(matcher) => Some(matcher),
            Err(error) => {
                return Rule { matcher: None, prefix_length, action: Arc::new(unusable(rule, &error.into())) };
            }
        };
        let known = self.actions.get(&Arc::as_ptr(&rule.action)).cloned();
        let action =
            known.unwrap_or_else(|| Arc::new(self.action(rule).unwrap_or_else(|error| unusable(rule, &error))));
        self.actions.insert(Arc::as_ptr(&rule.action), Arc::clone(&action));
        Rule { matcher, prefix_length, action }
    }

    fn action(&mut self, rule: &gateway::Rule) -> Result<Action, RouteError> {
        Ok(match &*rule.action {
            gateway::Action::Forward(backends) => {
                let mut splits = Splits::new(self.rng.number() as u32);
                for backend in backends {
                    splits.push(backend.weight, self.backend(backend)?);
                }
                Action::Forward(splits)
            }
            gateway::Action::Redirect(target) => {
                Action::Redirect { target: target.clone(), headers: changes(&target.response_headers)? }
            }
            gateway::Action::Refuse(defect) => {
                let status = if defect.is_denial() { StatusCode::FORBIDDEN } else { StatusCode::SERVICE_UNAVAILABLE };
                Action::Refuse(Rejection::new(status, defect.to_string()))
            }
        })
    }

    fn backend(&self, backend: &gateway::Backend) -> Result<Backend, RouteError> {
        let destination = &backend.destination;
        let is_http2 = self.table.services.get(&destination.service).is_some_and(|service| service.is_http2);
        // A negative time means no limit.
        let limit = |time: TextDuration| (time.0 != 0).then(|| time.get().unwrap_or_default());
        let forwarding = ForwardingPolicy {
            version: Some(if is_http2 { Version::HTTP_2 } else { Version::HTTP_11 }),
            timeout: limit(destination.request_timeout),
            idle_timeout: limit(destination.idle_timeout),
            retries: retries(destination),
            response_headers: changes(&backend.response_headers)?,
        };
        Ok(Backend {
            service: (self.service)(&destination.service),
            rewrite: destination.prefix_rewrite.clone(),
            request_headers: changes(&backend.request_headers)?,
            forwarding: Arc::new(forwarding),
        })
    }
}

fn changes(modifiers: &[HeaderModifiers]) -> Result<Vec<HeaderChanges>, RouteError> {
    modifiers.iter().map(header_changes).collect()
}

fn unusable(rule: &gateway::Rule, error: &RouteError) -> Action {
    let reason = format!("rule {} of the http-route {:?} is unusable: {error}", rule.position + 1, rule.route);
    tracing::warn!("{reason}");
    Action::Refuse(Rejection::new(StatusCode::SERVICE_UNAVAILABLE, reason))
}

pub(super) fn bad_request(reason: &str) -> Rejection {
    Rejection::new(StatusCode::BAD_REQUEST, reason)
}

impl Hosts {
    /// Chooses a request's upstream, and changes its path and headers for that.
    pub(super) fn route(&self, head: &mut request::Parts, origin: Origin<'_>) -> Result<Plan, Rejection> {
        let not_found = |reason| Rejection::new(StatusCode::NOT_FOUND, reason);
        let rules = patterns_of(origin.host).find_map(|pattern| self.0.get(&*pattern));
        let rules = rules.ok_or_else(|| not_found("no route has the host"))?;
        normalize(head)?;

        let rule = rules.iter().find(|rule| rule.matcher.as_ref().is_none_or(|matcher| matcher.matches(head)));
        let rule = rule.ok_or_else(|| not_found("no rule matches"))?;
        if rules.len() > 1 || rule.prefix_length != Some(1) {
            check_interpretations(rules, rule, head)?;
        }

        match &*rule.action {
            Action::Forward(backends) => backends.next().ok_or_else(|| not_found("no rule matches"))?.plan(rule, head),
            Action::Redirect { target, headers } => Err(redirect(target, headers, head, origin)),
            Action::Refuse(rejection) => Err(rejection.clone()),
        }
    }
}

/// Whether a GET without headers for `target`, a path and its query, meets the conditions of a gateway's rule.
pub fn matches_get(conditions: &HttpMatch, target: &str) -> bool {
    let Ok((mut head, ())) = Request::get(target).body(()).map(Request::into_parts) else { return false };
    normalize(&mut head).is_ok() && Matcher::of_route(conditions).is_ok_and(|matcher| matcher.matches(&head))
}

/// Normalizes the path, so that it is forwarded as it is matched.
fn normalize(head: &mut request::Parts) -> Result<(), Rejection> {
    let invalid = || bad_request("the path is invalid");
    let path = Some(head.uri.path()).filter(|path| path.starts_with('/')).ok_or_else(invalid)?;
    match Normalization::default().apply(path) {
        Normalized::Forward(Cow::Borrowed(_)) => {}
        Normalized::Forward(Cow::Owned(path)) => head.uri = replace_path(&head.uri, &path).ok_or_else(invalid)?,
        Normalized::Redirect(_) | Normalized::Reject => return Err(invalid()),
    }
    Ok(())
}

fn interpretations(path: &str) -> Result<Vec<String>, Rejection> {
    other_interpretations(path, AMBIGUOUS_PATH_MAX).ok_or_else(too_long)
}

fn too_long() -> Rejection {
    Rejection::new(StatusCode::URI_TOO_LONG, "the path has several interpretations, and is too long")
}

/// Refuses a path that a service may take for one of another rule, or of none.
fn check_interpretations(rules: &[Rule], chosen: &Rule, head: &request::Parts) -> Result<(), Rejection> {
    let matchers = rules.iter().flat_map(|rule| &rule.matcher);
    for path in interpretations_for(head.uri.path(), matchers, AMBIGUOUS_PATH_MAX).ok_or_else(too_long)? {
        let is_match =
            |rule: &&Rule| rule.matcher.as_ref().is_none_or(|matcher| matcher.matches_interpretation(head, &path));
        if !rules.iter().find(is_match).is_some_and(|other| Arc::ptr_eq(&other.action, &chosen.action)) {
            return Err(bad_request("another interpretation of the path selects another rule"));
        }
    }
    Ok(())
}

fn redirect(
    target: &gateway::Redirect,
    changes: &[HeaderChanges],
    head: &request::Parts,
    origin: Origin<'_>,
) -> Rejection {
    let (scheme, port) = match target.tls_port {
        Some(HTTPS_PORT) => ("https", String::new()),
        Some(port) => ("https", format!(":{port}")),
        None => (if origin.is_tls { "https" } else { "http" }, origin.port.to_owned()),
    };
    let host = target.host.as_deref().unwrap_or(origin.host);
    let path = head.uri.path_and_query().map_or("/", |target| target.as_str());
    let location = match HeaderValue::try_from(format!("{scheme}://{host}{port}{path}")) {
        Ok(location) if !host.is_empty() => location,
        _ => return bad_request("the request names no host"),
    };

    let mut headers = HeaderMap::from_iter([(header::LOCATION, location)]);
    changes.iter().for_each(|changes| changes.apply(&mut headers));
    let headers = headers.iter().map(|(name, value)| (name.clone(), value.clone())).collect();
    Rejection { headers, ..Rejection::new(StatusCode::PERMANENT_REDIRECT, "redirect") }
}

impl Backend {
    fn plan(&self, rule: &Rule, head: &mut request::Parts) -> Result<Plan, Rejection> {
        if !self.rewrite.is_empty() {
            self.rewrite(rule, head)?;
        }
        for changes in &self.request_headers {
            changes.apply(&mut head.headers);
        }

        let unavailable =
            || Rejection::new(StatusCode::SERVICE_UNAVAILABLE, "the service's discovery chain is unavailable");
        let mut plan = self.service.load().as_ref().ok_or_else(unavailable)?.route(head)?;
        plan.forwarding = Some(self.forwarding_with(plan.forwarding.as_deref()));
        Ok(plan)
    }

    /// Replaces the matched part of the path. The rest must not lead out of the new prefix, as in `/static../secret`.
    fn rewrite(&self, rule: &Rule, head: &mut request::Parts) -> Result<(), Rejection> {
        let rest = rule.prefix_length.and_then(|length| head.uri.path().get(length..)).unwrap_or_default();
        let path = format!("{}{rest}", self.rewrite);
        let others = interpretations(&path)?;
        let prefixes = if others.is_empty() { Vec::new() } else { interpretations(&self.rewrite)? };
        if !others.iter().all(|other| prefixes.iter().chain([&self.rewrite]).any(|prefix| other.starts_with(prefix))) {
            return Err(bad_request("the path leads out of the rule's URLRewrite"));
        }
        head.uri = replace_path(&head.uri, &path).ok_or_else(|| bad_request("the rewritten path is invalid"))?;
        Ok(())
    }

    /// The rule's policy, completed by that of the service's discovery chain.
    fn forwarding_with(&self, chain: Option<&ForwardingPolicy>) -> Arc<ForwardingPolicy> {
        let own = &self.forwarding;
        let has_settings = |chain: &&ForwardingPolicy| {
            chain.timeout.is_some() || chain.retries.is_some() || !chain.response_headers.is_empty()
        };
        let Some(chain) = chain.filter(has_settings) else { return Arc::clone(own) };
        Arc::new(ForwardingPolicy {
            timeout: own.timeout.or(chain.timeout),
            retries: own.retries.clone().or_else(|| chain.retries.clone()),
            response_headers: [&chain.response_headers[..], &own.response_headers].concat(),
            ..**own
        })
    }
}
