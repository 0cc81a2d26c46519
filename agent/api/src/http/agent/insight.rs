//! For operators: the agent's metrics, its log as it is written, and the machine it runs on.

use crate::call::{Call, Plan, Reply, Source, Survey};
use crate::http::Context;
use lictor_config::LogLevel;

/// The metrics of the last complete interval as JSON, or all since the start in Prometheus' format.
pub(crate) fn metrics(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    let prometheus = call.params.get("format") == Some("prometheus") || wants_prometheus(&call.accept);
    if prometheus && !context.facts.config.telemetry.prometheus {
        let why = "Prometheus is not enabled since its retention time is not positive";
        return Err(Reply::text(415, why).with("x-consul-reason", why));
    }
    Ok(Plan::Survey(Survey::Metrics { prometheus }))
}

/// Streams the metrics of each interval as it ends, until the client disconnects.
pub(crate) fn metrics_stream(_: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    Ok(Plan::Stream(Source::Figures(Box::new(call.clone()))))
}

/// Whether an `Accept` header asks for Prometheus' format, by one of the media types that Consul recognizes.
fn wants_prometheus(accept: &str) -> bool {
    accept.split(',').any(|choice| {
        let mut parts = choice.split(';').map(str::trim);
        let kind = parts.next().unwrap_or_default().to_ascii_lowercase();
        kind == "application/openmetrics-text" || (kind == "text/plain" && parts.next() == Some("version=0.4.0"))
    })
}

/// Streams new log lines until the client disconnects.
pub(crate) fn monitor(_: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    let word = call.params.get("loglevel").filter(|word| !word.is_empty()).unwrap_or("INFO");
    let level = LogLevel::named(word).ok_or_else(|| Reply::text(400, format!("Unknown log level: {word}")))?;
    Ok(Plan::Stream(Source::Log { level, json: call.params.has("logjson"), call: Box::new(call.clone()) }))
}

/// Reports the memory, processors, disk and operating system of the agent's machine.
pub(crate) fn host(_: &Context<'_>, _: &Call, _: &str) -> Result<Plan, Reply> {
    Ok(Plan::Survey(Survey::Host))
}
