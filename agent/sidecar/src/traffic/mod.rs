//! Reports the calls of the last minute to the leader, which shows them in `lictor traffic`.
//!
//! The proxy's threads count in `calls`. At each interval, the main thread moves the counts into the `window`, and sends
//! all of that. So a report that fails is simply dropped, and a new leader has everything after one interval.

mod calls;
#[cfg(test)]
mod tests;
mod window;

pub(crate) use calls::{Calls, Failure, Refusal, Refusals};

use crate::proxy::Registry;
use crate::settings::Settings;
use lictor_base::rng::Rng;
use lictor_base::sync::lock;
use lictor_client::{Agent, ClientError, Request, race};
use serde::Deserialize;
use serde_json::Value;
use std::time::Duration;
use window::{Period, Window};

const INTERVAL: Duration = Duration::from_secs(10);
const INTERVAL_MAX: Duration = Duration::from_secs(600);
/// Timeout of a report. It is shorter than an interval, so that a report to a lost leader does not delay the next.
const TIMEOUT: Duration = Duration::from_secs(8);

/// Sends traffic reports periodically. Returns only if they are turned off.
pub(crate) async fn report(agent: &impl Agent, settings: &Settings, registry: &Registry) {
    if !settings.reports_traffic {
        return;
    }
    let mut rng = Rng::new(agent.now().0);
    let id = registry.id.clone().unwrap_or_else(|| format!("{:x}", rng.number()));
    let is_mesh = settings.mesh.is_some();
    let mut window = Window::new(agent.now());
    let mut interval = INTERVAL;
    let mut next = agent.now() + INTERVAL / 2 + rng.span(INTERVAL / 2);
    let mut was_idle = true;

    loop {
        agent.sleep(next.since(agent.now())).await;
        let now = agent.now();
        let mut period = Period::new(std::mem::take(&mut lock(&registry.refusals)));
        // In the mesh, skip the balancer of the local service, which is no upstream.
        for upstream in registry.upstreams() {
            if upstream.is_in_mesh() == is_mesh && !upstream.options.is_passthrough {
                period.collect(&upstream);
            }
        }
        window.push(period, now);

        // When traffic stops, send one empty report, which clears the previous one before it expires.
        let is_idle = window.is_empty();
        if !(is_idle && was_idle) {
            let mut body = window.report(&registry.service.load(), &id, is_mesh, interval);
            let mut result = send(agent, &body).await;
            // During an upgrade, the leader may refuse the fields that it does not know.
            if matches!(result, Err(ClientError::Status { status: 400, .. })) {
                window::remove_new_fields(&mut body);
                result = send(agent, &body).await;
            }
            match result {
                Ok(given) => interval = given.clamp(INTERVAL, INTERVAL_MAX),
                Err(error) => tracing::debug!("a report of traffic is dropped: {error}"),
            }
        }
        was_idle = is_idle;
        next = now + (interval * 9 / 10 + rng.span(interval / 5));
    }
}

/// Sends a report, and returns the interval that the leader asks for.
async fn send(agent: &impl Agent, body: &Value) -> Result<Duration, ClientError> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Interval {
        interval_ms: u64,
    }

    let timeout = async {
        agent.sleep(TIMEOUT).await;
        Err(ClientError::Unavailable(format!("there is no response after {TIMEOUT:?}")))
    };
    let response = race(agent.send(Request::put("/v1/health/traffic").json(body)), timeout).await?;
    Ok(Duration::from_millis(response.success()?.json::<Interval>()?.interval_ms))
}
