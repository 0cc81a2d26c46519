//! `watch`: shows a part of the catalog once, or runs a program whenever it changes. It prints by itself, because it
//! does not end.

use super::child::{self, Exit, Program};
use super::client;
use super::client::{Client, ClientError, HiddenRows, escape};
use super::format::Format;
use super::kv;
use super::os::process::describe_exit;
use super::terminal;
use super::verb::{CommandError, Environment, Output};
use crate::cli::args::{flag_value, is_on, selector, text};
use clap::{Arg, ArgAction, ArgMatches, Command};
use lictor_base::backoff::Backoff;
use lictor_base::cause::cause;
use lictor_client::rows::ObjectId;
use lictor_client::{Request, Response, Watch};
use lictor_config::flags::switch;
use serde_json::value::RawValue;
use std::fmt::Display;
use std::io::{self, Write as _};
use std::time::Duration;

const BACKOFF: Backoff = Backoff::new(Duration::from_secs(5), Duration::from_secs(180));
/// How long one poll waits for a change; well below the timeout of a request.
const WAIT: &str = "30s";

pub(crate) fn arguments(command: Command) -> Command {
    client::server_options(
        command.args([
            text(
                "type",
                "TYPE",
                "key, keyprefix, services, nodes, service, checks, event, connect_roots or connect_leaf",
            ),
            text("key", "KEY", "With -type=key: the key to watch"),
            text("prefix", "PREFIX", "With -type=keyprefix: the prefix to watch"),
            text("service", "NAME", "With -type=service, connect_leaf or checks: the service to watch"),
            selector("tag", "TAG", "With -type=service: only instances with this tag (repeatable)")
                .action(ArgAction::Append),
            switch("passingonly", "With -type=service: only instances all of whose checks pass"),
            text("state", "STATE", "With -type=checks: only checks in this state; any if not given"),
            selector("name", "NAME", "With -type=event: only events of this name"),
            text("filter", "EXPRESSION", "With -type=services, nodes, service or checks: only results that match"),
            switch("shell", "Run the program through a shell; enabled by default"),
            Arg::new("child")
                .value_name("PROGRAM")
                .help("Program that receives the JSON on standard input, and CONSUL_INDEX; by default, print the JSON")
                .num_args(0..),
        ]),
    )
}

/// How a response is converted for the program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PayloadForm {
    /// The response unchanged.
    Whole,
    /// The response unchanged. It is passed on again when ACLs begin or cease to hide rows.
    List,
    /// One key: the only row, or null.
    Key,
    /// Keys: an empty list when there are none.
    Keys,
    /// The events after the last one that was seen.
    Events,
}

/// The watch that the command line describes.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct WatchQuery {
    request: Request,
    form: PayloadForm,
    /// The kind and name of the one service or prefix that it watches.
    subject: Option<(&'static str, String)>,
    lists_services: bool,
}

impl WatchQuery {
    pub(super) fn list(path: &str) -> Self {
        Self {
            request: Request::get(path).queries([client::NO_CALLER]),
            form: PayloadForm::List,
            subject: None,
            lists_services: false,
        }
    }

    pub(super) fn read(matches: &ArgMatches) -> Result<Self, CommandError> {
        let text = |name: &str| flag_value(matches, name);
        let single = |name: &str| {
            text(name).ok_or_else(|| CommandError::Usage(format!("Must specify a single {name} to watch")))
        };
        let kind = text("type").ok_or_else(|| CommandError::usage("Watch type must be specified"))?;

        let mut query = Vec::new();
        let (flags, path, form): (&[&str], String, PayloadForm) = match kind.as_str() {
            "key" => (&["key"], kv::path(&single("key")?), PayloadForm::Key),
            "keyprefix" => {
                query.push(("recurse", String::new()));
                (&["prefix"], kv::path(&single("prefix")?), PayloadForm::Keys)
            }
            "services" => (&["filter"], "/v1/catalog/services".to_owned(), PayloadForm::Whole),
            "nodes" => (&["filter"], "/v1/catalog/nodes".to_owned(), PayloadForm::Whole),
            "service" => {
                let service = single("service")?;
                query.extend(matches.get_many("tag").into_iter().flatten().cloned().map(|tag| ("tag", tag)));
                if is_on(matches, "passingonly") {
                    query.push(("passing", "1".to_owned()));
                }
                let flags = &["service", "tag", "passingonly", "filter"];
                (flags, format!("/v1/health/service/{}", escape(&service)), PayloadForm::Whole)
            }
            "checks" => match (text("service"), text("state")) {
                (Some(_), Some(_)) => return Err(CommandError::usage("Cannot specify service and state")),
                (None, _) if matches.contains_id("service") => return Err(CommandError::usage("-service is empty")),
                (Some(service), None) => {
                    (&["service", "filter"], format!("/v1/health/checks/{}", escape(&service)), PayloadForm::Whole)
                }
                (None, state) => {
                    let state = state.unwrap_or_else(|| "any".to_owned());
                    (&["state", "filter"], format!("/v1/health/state/{}", escape(&state)), PayloadForm::Whole)
                }
            },
            "event" => {
                query.extend(text("name").map(|name| ("name", name)));
                (&["name"], "/v1/event/list".to_owned(), PayloadForm::Events)
            }
            "connect_roots" => (&[], "/v1/agent/connect/ca/roots".to_owned(), PayloadForm::Whole),
            "connect_leaf" => {
                let service = single("service")?;
                (&["service"], format!("/v1/agent/connect/ca/leaf/{}", escape(&service)), PayloadForm::Whole)
            }
            other => return Err(CommandError::Usage(format!("Unsupported watch type: {other}"))),
        };

        for flag in ["key", "prefix", "service", "tag", "passingonly", "state", "name", "filter"] {
            if matches.contains_id(flag) && !flags.contains(&flag) {
                return Err(CommandError::Usage(format!("-{flag} means nothing with -type={kind}")));
            }
        }

        query.extend(text("filter").map(|filter| ("filter", filter)));
        let prefix = text("prefix").map(|prefix| ("key", prefix.trim_start_matches('/').to_owned()));
        let subject = text("service").map(|service| ("service", service)).or(prefix);
        Ok(Self { request: Request::get(&path).queries(query), form, subject, lists_services: kind == "services" })
    }

    /// The current result, without a retry.
    pub(super) fn send(&self, client: &Client) -> Result<Response, ClientError> {
        self.accept(client.send_blocking(self.request.clone())?)
    }

    fn accept(&self, response: Response) -> Result<Response, ClientError> {
        let is_absent = response.is_missing_key() && matches!(self.form, PayloadForm::Key | PayloadForm::Keys);
        if is_absent { Ok(response) } else { response.success() }
    }

    async fn hides_services(&self, client: &Client, response: &Response) -> bool {
        self.lists_services && client.hidden_rows(response.is_filtered(), &[("service", "")]).await != HiddenRows::None
    }

    /// Fails if ACLs have emptied the result, which would look like the loss of all instances or keys.
    async fn check_visible(&self, client: &Client, response: &Response) -> Result<(), ClientError> {
        let Some((kind, name)) = &self.subject else { return Ok(()) };
        let is_empty = response.is_missing_key() || response.body.trim_ascii() == b"[]";
        let resources = [(*kind, name.as_str()), ("node", "")];
        let reason = match *kind {
            _ if !is_empty => return Ok(()),
            "service" if client.hidden_rows(response.is_filtered(), &resources).await != HiddenRows::None => {
                format!("the service {name:?}, or its nodes")
            }
            // If the token may read some of the keys, an empty result means that those were really deleted.
            "key" if client.hidden_rows(response.is_filtered(), &resources[..1]).await == HiddenRows::All => {
                format!("the keys under {name:?}")
            }
            _ => return Ok(()),
        };
        Err(ClientError::Invalid(format!("the token may not read {reason}")))
    }
}

/// What a watch has last passed on.
#[derive(Default)]
struct WatchState {
    /// Whether ACLs hid rows of the last response.
    filtered: bool,
    /// Whether ACLs hid all rows of the last response.
    is_hidden: bool,
    /// Whether the warning about hidden services has been printed.
    has_warned: bool,
    /// The last payload that was passed on.
    payload: Option<String>,
    event: Option<String>,
}

impl WatchState {
    /// Records a response. Returns its payload if that differs from the last one.
    fn change(&mut self, form: PayloadForm, response: &Response) -> Result<Option<String>, ClientError> {
        self.is_hidden = false;
        let payload = match form {
            PayloadForm::Key if response.status == 404 => "null".to_owned(),
            PayloadForm::Keys if response.status == 404 => "[]".to_owned(),
            PayloadForm::Whole | PayloadForm::List | PayloadForm::Keys => {
                response.json::<&RawValue>()?.get().to_owned()
            }
            PayloadForm::Key => {
                let rows: Vec<&RawValue> = response.json()?;
                rows.first().map_or_else(|| "null".to_owned(), |row| outdented(row.get()))
            }
            PayloadForm::Events => match self.events(response)? {
                Some(payload) => payload,
                None => return Ok(None),
            },
        };

        let was_filtered = std::mem::replace(&mut self.filtered, response.is_filtered());
        if self.payload.as_ref() == Some(&payload)
            && (form != PayloadForm::List || was_filtered == response.is_filtered())
        {
            return Ok(None);
        }
        self.payload = Some(payload.clone());
        Ok(Some(payload))
    }

    /// The events after the last one that was seen; `None` when there are no new ones.
    fn events(&mut self, response: &Response) -> Result<Option<String>, ClientError> {
        let rows: Vec<&RawValue> = response.json()?;
        let ids: Vec<String> = response.json::<Vec<ObjectId>>()?.into_iter().map(|event| event.id).collect();
        let old = ids.iter().position(|id| Some(id) == self.event.as_ref()).map_or(0, |last| last + 1);
        let first = self.payload.is_none();
        if old == rows.len() && !first {
            return Ok(None);
        }
        self.event = ids.last().cloned().or_else(|| self.event.take());
        let rows: Vec<&str> = rows.iter().skip(old).map(|row| row.get()).collect();
        Ok(Some(format!("[{}]", rows.join(","))))
    }
}

/// Removes one level of indentation from an element of a pretty-printed JSON list.
fn outdented(row: &str) -> String {
    row.replace("\n    ", "\n")
}

/// JSON on one line, for programs that read a line. An agent may indent its responses.
pub(super) fn compact(json: &str) -> String {
    let mut quoted = false;
    let mut escaped = false;
    let mut keep = |c: &char| {
        let is_significant = quoted || !c.is_ascii_whitespace();
        match c {
            _ if escaped => escaped = false,
            '\\' => escaped = true,
            '"' => quoted = !quoted,
            _ => {}
        }
        is_significant
    };
    json.chars().filter(|c| keep(c)).collect()
}

/// Prints one line of JSON, or a table and an empty line. Returns whether standard output is still open.
pub(super) fn print_update(output: &Output, format: Format) -> Result<bool, CommandError> {
    let text = String::from_utf8_lossy(&output.stdout);
    let _ = terminal::stderr().write_all(output.stderr.as_bytes());
    let printed = match format {
        _ if text.is_empty() => Ok(()),
        Format::Json => writeln!(terminal::stdout(), "{}", compact(&text)),
        // The only control characters in a table are its colours.
        Format::Pretty => writeln!(io::stdout(), "{text}"),
    };
    match printed {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(CommandError::Refused(format!("Error writing to standard output: {}", cause(&error)))),
    }
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let mut watched = WatchQuery::read(matches)?;
    let words: Vec<String> = matches.get_many("child").into_iter().flatten().cloned().collect();
    let shell = matches.get_one::<bool>("shell") != Some(&false);
    let client = environment.client(matches)?;
    // Later failures are retried, but a wrong address or token at the start is a mistake in the command.
    match watched.send(&client) {
        Ok(response) if words.is_empty() => client.block_on(watched.check_visible(&client, &response))?,
        Ok(_) => {}
        Err(ClientError::Status { status, .. }) if status != 403 => {}
        Err(error) => return Err(CommandError::context("Error querying Consul agent")(error)),
    }
    if words.is_empty() {
        watched.request = watched.request.query("pretty", "");
        return client.block_on(Watcher::new(&client, watched).next(warn)).map(Output::line);
    }
    client.block_on(follow(Watcher::new(&client, watched), &Program { words, shell, in_agent: false }))
}

/// Runs the program for each change, until it fails or a signal ends this process.
async fn follow(mut watcher: Watcher<'_>, program: &Program) -> Result<Output, CommandError> {
    let failed = |problem: &dyn Display| CommandError::Refused(format!("Error executing handler: {problem}"));
    let mut signals = child::signals().map_err(|error| failed(&error))?;
    loop {
        let payload = tokio::select! {
            biased;
            _ = signals.next() => return Ok(Output::default()),
            payload = watcher.next(warn) => compact(&payload?) + "\n",
        };
        let index = watcher.index().to_string();
        let ran = program.run(("CONSUL_INDEX", &index), payload.as_bytes(), &mut signals).await;
        match ran.map_err(|error| failed(&error))? {
            // A signal that stops the program also stops this process.
            Exit { stop_requested: true, .. } => return Ok(Output::default()),
            Exit { status, .. } if status.success() => {}
            Exit { status, .. } => return Err(failed(&describe_exit(status))),
        }
    }
}

pub(super) fn warn(problem: &str) {
    let _ = writeln!(terminal::stderr(), "{problem}");
}

pub(super) struct Watcher<'a> {
    watch: Watch<&'a Client>,
    query: WatchQuery,
    state: WatchState,
}

impl<'a> Watcher<'a> {
    pub(super) fn new(client: &'a Client, query: WatchQuery) -> Self {
        Self { watch: Watch::new(client, WAIT, BACKOFF), query, state: WatchState::default() }
    }

    /// The index of the last response; 0 if there is none.
    pub(super) fn index(&self) -> u64 {
        self.watch.index().unwrap_or_default()
    }

    pub(super) const fn is_filtered(&self) -> bool {
        self.state.filtered
    }

    /// Waits until the watched data differs from what was seen. While the agent is unreachable, it keeps trying.
    pub(super) async fn next(&mut self, warn: fn(&str)) -> Result<String, CommandError> {
        let Self { watch, query, state } = self;
        loop {
            let result = match watch.next(query.request.clone(), |response| query.accept(response)).await {
                Ok(response) => match query.check_visible(watch.agent(), &response).await {
                    Ok(()) => {
                        if !state.has_warned && query.hides_services(watch.agent(), &response).await {
                            state.has_warned = true;
                            warn("ACLs may have hidden services that the token may not read.");
                        }
                        state.change(query.form, &response)
                    }
                    Err(error) => {
                        if !std::mem::replace(&mut state.is_hidden, true) {
                            warn(&format!("Watch skips an empty result: {error}"));
                        }
                        continue;
                    }
                },
                Err(error) => Err(error),
            };
            match result {
                Ok(Some(payload)) => return Ok(payload),
                Ok(None) => {}
                Err(error) if error.is_temporary() => {
                    let error = error.message_with_missing_rule();
                    warn(&format!("Watch errored: {error}, retry in {:.0}s", watch.delay().as_secs_f64()));
                }
                Err(error) => return Err(CommandError::context("Watch errored")(error)),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::argv;

    fn watched(line: &str) -> Result<WatchQuery, String> {
        let root = Command::new("lictor").subcommand(arguments(Command::new("watch")));
        let argv = argv::normalise(&root, format!("watch {line}").split(' ').map(str::to_owned));
        let matches = root.try_get_matches_from(std::iter::once("lictor".to_owned()).chain(argv)).expect("flags");
        WatchQuery::read(matches.subcommand_matches("watch").expect("watch")).map_err(|failure| failure.to_string())
    }

    #[track_caller]
    fn check(line: &str, path: &str, query: &[(&'static str, &str)]) {
        let watched = watched(line).expect(line).request;
        let query: Vec<_> = query.iter().map(|(name, value)| (*name, (*value).to_owned())).collect();
        assert_eq!((watched.path.as_str(), watched.query), (path, query), "{line}");
    }

    #[test]
    fn each_type_is_an_endpoint() {
        check("-type=key -key=a/b", "/v1/kv/a/b", &[]);
        check("-type keyprefix -prefix a/", "/v1/kv/a/", &[("recurse", "")]);
        check("-type=key -key=/a/b", "/v1/kv/a/b", &[]);
        check("-type=keyprefix -prefix=/", "/v1/kv/", &[("recurse", "")]);
        check("-type=services -filter=x", "/v1/catalog/services", &[("filter", "x")]);
        check("-type=nodes", "/v1/catalog/nodes", &[]);
        let query = [("tag", "a"), ("tag", "b"), ("passing", "1")];
        check("-type=service -service=web -tag=a -tag=b -passingonly cat -n", "/v1/health/service/web", &query);
        check("-type=checks", "/v1/health/state/any", &[]);
        check("-type=checks -state=critical", "/v1/health/state/critical", &[]);
        check("-type=checks -service=web", "/v1/health/checks/web", &[]);
        check("-type=event -name=deploy", "/v1/event/list", &[("name", "deploy")]);
        check("-type=connect_roots", "/v1/agent/connect/ca/roots", &[]);
        check("-type=connect_leaf -service=web", "/v1/agent/connect/ca/leaf/web", &[]);
        for (line, complaint) in [
            ("-shell", "Watch type must be specified"),
            ("-type=", "Watch type must be specified"),
            ("-type=keys", "Unsupported watch type: keys"),
            ("-type=key", "Must specify a single key to watch"),
            ("-type=keyprefix", "Must specify a single prefix to watch"),
            ("-type=service", "Must specify a single service to watch"),
            ("-type=checks -service=a -state=any", "Cannot specify service and state"),
            ("-type=key -key=a -tag=x", "-tag means nothing with -type=key"),
        ] {
            assert_eq!(watched(line), Err(complaint.to_owned()), "{line}");
        }
    }

    fn response(status: u16, index: u64, body: &str) -> Response {
        Response::new(status, http::HeaderMap::new(), body.to_owned()).with_header("x-consul-index", &index.to_string())
    }

    #[track_caller]
    fn change(state: &mut WatchState, form: PayloadForm, response: &Response, expected: Option<&str>) {
        assert_eq!(state.change(form, response).expect("JSON").as_deref(), expected);
    }

    #[test]
    fn a_program_gets_its_json_on_one_line() {
        let indented = "{\n    \"a b\": [\n        \"c \\\" d\",\n        1\n    ]\n}";
        assert_eq!(compact(indented), r#"{"a b":["c \" d",1]}"#);
    }

    #[test]
    fn a_mistyped_flag_is_no_program() {
        let root = Command::new("lictor").subcommand(arguments(Command::new("watch")));
        let argv = argv::normalise(&root, ["watch", "-type=key", "-kye=a", "true"].map(str::to_owned));
        let error = root.try_get_matches_from(std::iter::once("lictor".to_owned()).chain(argv)).expect_err("no flag");
        assert_eq!(error.kind(), clap::error::ErrorKind::UnknownArgument);
    }

    #[test]
    fn what_is_the_same_is_no_news() {
        let state = &mut WatchState::default();
        change(state, PayloadForm::Key, &response(404, 3, ""), Some("null"));
        change(state, PayloadForm::Key, &response(404, 4, ""), None);
        change(state, PayloadForm::Key, &response(200, 5, "[{\"Key\":\"a\"}]"), Some("{\"Key\":\"a\"}"));
        change(state, PayloadForm::Key, &response(200, 9, "[{\"Key\":\"a\"}]"), None);
        change(state, PayloadForm::Key, &response(200, 2, "[{\"Key\":\"b\"}]"), Some("{\"Key\":\"b\"}"));
        let state = &mut WatchState::default();
        change(
            state,
            PayloadForm::Key,
            &response(200, 1, "[\n    {\n        \"Key\": \"a\"\n    }\n]\n"),
            Some("{\n    \"Key\": \"a\"\n}"),
        );
        let state = &mut WatchState::default();
        change(state, PayloadForm::Keys, &response(404, 3, ""), Some("[]"));
        assert!(state.change(PayloadForm::Whole, &response(200, 4, "{")).is_err());
    }

    #[test]
    fn events_are_handed_on_once() {
        let state = &mut WatchState::default();
        change(state, PayloadForm::Events, &response(200, 1, "[]"), Some("[]"));
        change(state, PayloadForm::Events, &response(200, 2, "[]"), None);
        change(
            state,
            PayloadForm::Events,
            &response(200, 3, r#"[{"ID":"a"},{"ID":"b"}]"#),
            Some(r#"[{"ID":"a"},{"ID":"b"}]"#),
        );
        change(state, PayloadForm::Events, &response(200, 3, r#"[{"ID":"a"},{"ID":"b"}]"#), None);
        change(state, PayloadForm::Events, &response(200, 4, r#"[{"ID":"b"},{"ID":"c"}]"#), Some(r#"[{"ID":"c"}]"#));
    }
}
