//! The manual's references of endpoints and conditions, in Markdown.

use crate::reference::escape;
use lictor_api::http::route::{Route, ServedBy};
use lictor_api::http::routes::ROUTES;
use lictor_catalog::model::ConditionKind;

const ENDPOINTS: &str = "Every agent serves these endpoints, by default at port 8500. It forwards those of the servers.
[HTTP API](http-api.md) explains what they have in common, and `GET /v1/openapi.json` describes each parameter and body.
";

const CONDITIONS: &str = "A condition is a trouble that an agent detects in itself. Most appear in [`lictor troubles`](../troubleshooting.md) at every
agent. For those marked *local*, run that command on the affected machine.

| Condition | Status | Meaning | Remedy |
|---|---|---|---|
";

pub(crate) fn endpoints() -> String {
    let group =
        |route: &Route| route.pattern.template().trim_start_matches("/v1/").split('/').next().unwrap_or_default();
    let mut routes = ROUTES.to_vec();
    routes.sort_by_key(|route| (group(route), route.pattern.template()));
    let mut page = ENDPOINTS.to_owned();
    for routes in routes.chunk_by(|a, b| group(a) == group(b)) {
        page += &format!(
            "\n## {}\n\n| Endpoint | Served by | Purpose | Parameters |\n|---|---|---|---|\n",
            group(&routes[0])
        );
        page.extend(routes.iter().map(endpoint));
    }
    page
}

fn endpoint(route: &Route) -> String {
    let served_by = if route.served_by == ServedBy::Agent { "the agent" } else { "a server" };
    let parameters = route.doc.params.iter().copied().flatten().map(|parameter| format!("`{}`", parameter.name));
    format!(
        "| `{} {}` | {served_by} | {} | {} |\n",
        route.method.as_str(),
        route.pattern.template(),
        escape(route.doc.summary),
        Vec::from_iter(parameters).join(", ")
    )
}

pub(crate) fn conditions() -> String {
    let mut kinds = ConditionKind::ALL.to_vec();
    kinds.sort_by_key(|kind| kind.name());
    let row = |kind: ConditionKind| {
        format!("| `{}` | {} | {} | {} |\n", kind.name(), kind.status(), kind.meaning(), kind.remedy())
    };
    CONDITIONS.to_owned() + &String::from_iter(kinds.into_iter().map(row))
}
