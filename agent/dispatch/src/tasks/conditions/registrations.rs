//! Finds the registrations whose tokens are deleted, have expired or lack a permission. Anti-entropy notices that only
//! with its next write, and such an instance is lost once the agent has to register it again.

use crate::authorize;
use crate::forward::CALL_TIMEOUT;
use crate::host::{Host, sleep};
use crate::servers::state::READ_TIMEOUT;
use crate::servers::{self, Urgency};
use lictor_api::acl::{Caller, TokenError};
use lictor_api::conditions::{Conditions, Source};
use lictor_base::list::short_list;
use lictor_base::time::Instant;
use lictor_catalog::model::{Condition, ConditionKind};
use lictor_core::act::AgentAction;
use lictor_core::effect::Answer;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// How often the tokens with a problem are examined; longer in large clusters. The others have the routine interval.
const INTERVAL: Duration = Duration::from_secs(10);
/// How long a token's problem must last to be reported. A scheduler may delete a task's token before deregistering it.
const REPORT_DELAY: Duration = Duration::from_secs(60);

pub(super) async fn examine<H: Host>(host: &H, conditions: &Conditions) {
    if !host.resolver().enabled() {
        return;
    }
    let mut next_routine = host.now() + host.rng().span(servers::timing(host).routine_interval());
    // For each registration with a problem, the time from which it is reported.
    let mut report_times: BTreeMap<String, Instant> = BTreeMap::new();
    let mut has_reloaded = false;
    loop {
        sleep(host, host.now().until_tick(servers::timing(host).stretched(INTERVAL))).await;
        has_reloaded |= host.state().has_reloaded.swap(false, Relaxed);
        let examines_all = has_reloaded || host.now() >= next_routine;
        if !examines_all && report_times.is_empty() {
            continue;
        }
        let is_selected = |subject: &str| examines_all || report_times.contains_key(subject);
        let Some(problems) = find_problems(host, has_reloaded, is_selected).await else { continue };

        let now = host.now();
        report_times.retain(|subject, _| problems.contains_key(subject));
        let mut reported = Vec::new();
        for (subject, cause) in problems {
            let report_time = report_times.entry(subject.clone()).or_insert(now + REPORT_DELAY);
            if has_reloaded || *report_time <= now {
                *report_time = now;
                reported.push(format!("the token of {subject} {cause}"));
            }
        }
        let condition = || Condition::new(ConditionKind::RegistrationRefused, short_list(reported.iter()));
        conditions.set(Source::Registrations, (!reported.is_empty()).then(condition), now);
        if examines_all {
            next_routine = now + servers::timing(host).routine_interval();
            has_reloaded = false;
        }
    }
}

/// What is wrong with the token of each selected registration, if anything. `None` while no server can tell.
async fn find_problems<H: Host>(
    host: &H,
    bypasses_cache: bool,
    is_selected: impl Fn(&str) -> bool,
) -> Option<BTreeMap<String, String>> {
    if host.facts().config.server && !host.view().caught_up {
        return None;
    }

    let response = host.act(AgentAction::ListRegistrationTokens, host.now() + CALL_TIMEOUT).await;
    let Answer::RegistrationTokens(mut tokens) = response else { return None };
    tokens.retain(|token| is_selected(token.subject()));

    // Resolve each token only once, since instances often share one.
    let mut callers = BTreeMap::new();
    let mut problems = BTreeMap::new();
    for token in tokens {
        let caller = match callers.entry(host.resolver().credential(token.credential())) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let caller = look_up(host, entry.key(), bypasses_cache).await?;
                entry.insert(caller)
            }
        };

        let cause = match caller.as_ref().map(|caller| token.permit(&caller.may)) {
            Ok(Ok(())) => continue,
            Ok(Err(right)) => format!("lacks the rule {}", right.rule()),
            Err(TokenError::Unfounded) => return None,
            Err(_) => "is deleted or has expired".to_owned(),
        };
        problems.insert(token.subject().to_owned(), cause);
    }
    Some(problems)
}

/// Resolves a token. `bypasses_cache` is for reloads: a client agent may still cache a token deleted just before one.
async fn look_up<H: Host>(host: &H, secret: &str, bypasses_cache: bool) -> Option<Result<Arc<Caller>, TokenError>> {
    if bypasses_cache && !host.facts().config.server {
        authorize::refresh(host, secret, Urgency::Background, READ_TIMEOUT).await
    } else {
        authorize::resolve_with(host, &host.view(), secret, Urgency::Background).await.transpose()
    }
}
