//! `/v1/changes`: the journal of recent changes. An addition to Consul's API.

use super::{Context, options};
use crate::call::{Call, Plan, Reply};
use lictor_base::time::parse_duration;
use lictor_catalog::Query;
use lictor_catalog::model::EventKind;
use lictor_catalog::query::JournalQuery;

/// The entries of the journal, the newest first.
pub(crate) fn list(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    let text = |name| call.params.get(name).filter(|text| !text.is_empty());
    let since_ms = match text("since") {
        None => 0,
        Some(span) => {
            let span =
                parse_duration(span).map_err(|bad| Reply::text(400, format!("Invalid since {span:?}: {bad}")))?;
            let since = context.unix_ms.saturating_sub(u64::try_from(span.as_millis()).unwrap_or(u64::MAX));
            // The start time is rounded to seconds, so that requests within the same second share one response.
            since / 1000 * 1000
        }
    };

    let kind = text("kind").map(|word| {
        let words = || EventKind::ALL.map(EventKind::as_str).join(", ");
        EventKind::parse(word).ok_or_else(|| Reply::text(400, format!("Invalid kind {word:?}: use one of {}", words())))
    });
    let limit = text("limit").map(|text| {
        let number = options::go_u64(text).and_then(|number| usize::try_from(number).ok());
        number.ok_or_else(|| Reply::text(400, format!("Invalid limit {text:?}")))
    });

    let kind = kind.transpose()?;
    let limit = limit.transpose()?.unwrap_or(usize::MAX);
    let about = text("about").map(str::to_owned);
    options::read(context, call, Query::Journal(JournalQuery { since_ms, kind, about, limit }))
}
