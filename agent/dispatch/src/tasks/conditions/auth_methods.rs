//! The tokens with which Kubernetes auth methods verify logins. Most that Kubernetes issues expire.

use lictor_api::acl::Validator;
use lictor_api::http::wire::rfc3339;
use lictor_catalog::model::{AuthMethod, Condition, ConditionKind, Status};
use lictor_core::view::View;

/// Time in ms before a token's expiry at which the condition warns (`WARNING_TIME`) or is critical (`CRITICAL_TIME`).
const WARNING_TIME: u64 = 30 * CRITICAL_TIME;
const CRITICAL_TIME: u64 = 86_400_000;

/// The condition for the auth method whose token expires first, if that is soon. Only the leader reports it.
pub(super) fn expiring_token(view: &View, unix_ms: u64) -> Option<Condition> {
    if !view.leading {
        return None;
    }
    first_expiry(view.store.acl().methods().map(|method| &**method), unix_ms)
}

fn first_expiry<'a>(methods: impl Iterator<Item = &'a AuthMethod>, unix_ms: u64) -> Option<Condition> {
    let expiries = methods.filter(|method| method.kind == "kubernetes").filter_map(|method| {
        let Validator::Kubernetes(cluster) = Validator::of(method).ok()? else { return None };
        Some((cluster.expiry()?.saturating_mul(1000), &method.name))
    });
    let (expiry, name) = expiries.min()?;

    let time_left = expiry.saturating_sub(unix_ms);
    if time_left > WARNING_TIME {
        return None;
    }

    let status = if time_left > CRITICAL_TIME { Status::Warning } else { Status::Critical };
    let verb = if time_left > 0 { "expires" } else { "expired" };
    let detail = format!("the ServiceAccountJWT of the auth method {name:?} {verb} at {}", rfc3339(expiry));
    Some(Condition { status, ..Condition::new(ConditionKind::AuthMethodToken, detail) })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The claims `{"exp":8640000}`, which is day 100, and `{}`.
    const EXPIRING: &str = "eyJleHAiOjg2NDAwMDB9";
    const LASTING: &str = "e30";

    fn method(claims: &str) -> AuthMethod {
        let ca = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
        let config =
            serde_json::json!({"Host": "k8s.invalid", "CACert": ca, "ServiceAccountJWT": format!("e30.{claims}.AA")});
        AuthMethod { kind: "kubernetes".to_owned(), config: config.to_string(), ..AuthMethod::default() }
    }

    #[test]
    fn a_token_is_reported_before_it_expires() {
        let methods = [method(LASTING), method(EXPIRING)];
        let status = |day: u64| first_expiry(methods.iter(), day * CRITICAL_TIME).map(|condition| condition.status);

        let critical = Some(Status::Critical);
        assert_eq!([69, 70, 99, 200].map(status), [None, Some(Status::Warning), critical, critical]);
        assert_eq!(first_expiry(methods[..1].iter(), u64::MAX), None);
    }
}
