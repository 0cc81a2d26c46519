//! `watch`: shows a part of the catalog once, or runs a program whenever it changes. It prints by itself, because it
//! does not end.

use super::child::{self, Ended, Program};
use super::client;
use super::client::{Client, ClientError, escape};
use super::os::process::describe_exit;
use super::terminal;
use super::verb::{Failure, Output, World};
use crate::cli::args::text;
use clap::{Arg, ArgAction, ArgMatches, Command};
use lictor_base::backoff::Backoff;
use lictor_base::cursor::Cursor;
use lictor_base::rng::Rng;
use lictor_config::flags::switch;
use lictor_mesh::Response;
use lictor_runtime::os::clock;
use serde::Deserialize;
use serde_json::value::RawValue;
use std::fmt::Display;
use std::io::Write as _;
use std::time::Duration;

const BACKOFF: Backoff = Backoff::new(Duration::from_secs(5), Duration::from_secs(180));
/// How long one poll waits for a change; well below the timeout of a request.
const WAIT: &str = "30s";

pub(crate) fn arguments(command: Command) -> Command {
    client::server_options(
        command.args([
            text("type", "TYPE", "key, keyprefix, services, nodes, service, checks, event, connect_roots or connect_leaf"),
            text("key", "KEY", "With -type=key: which"),
            text("prefix", "PREFIX", "With -type=keyprefix: which keys"),
            text("service", "NAME", "With -type=service, connect_leaf or checks: which service"),
            text("tag", "TAG", "With -type=service: only instances with this tag (repeatable)").action(ArgAction::Append),
            switch("passingonly", "With -type=service: only instances all of whose checks pass"),
            text("state", "STATE", "With -type=checks: in which state; any if not given"),
            text("name", "NAME", "With -type=event: only events of this name"),
            text("filter", "EXPRESSION", "With -type=services, nodes, service or checks: only rows that fit"),
            switch("shell", "Give the program to a shell as one line; on if not given"),
            Arg::new("child")
                .value_name("PROGRAM")
                .help("What to run, with the JSON as its input and CONSUL_INDEX in its environment; without one, the JSON is shown")
                .num_args(0..),
        ]),
    )
}

/// How a response is converted for the program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Form {
    /// Unchanged.
    Whole,
    /// Unchanged, and passed on again when ACLs begin or cease to hide rows.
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
pub(super) struct Wanted {
    path: String,
    query: Vec<(&'static str, String)>,
    form: Form,
}

impl Wanted {
    pub(super) const fn list(path: String) -> Self {
        Self { path, query: Vec::new(), form: Form::List }
    }

    pub(super) fn read(matches: &ArgMatches) -> Result<Self, Failure> {
        let text = |name: &str| matches.get_one::<String>(name).filter(|text| !text.is_empty()).cloned();
        let usage = |text: &str| Failure::Usage(text.to_owned());
        let kind = text("type").ok_or_else(|| usage("Watch type must be specified"))?;
        let mut query = Vec::new();
        let (flags, path, form): (&[&str], String, Form) = match kind.as_str() {
            "key" => {
                let key = text("key").ok_or_else(|| usage("Must specify a single key to watch"))?;
                (&["key"], format!("/v1/kv/{}", escape(key.strip_prefix('/').unwrap_or(&key))), Form::Key)
            }
            "keyprefix" => {
                let prefix = text("prefix").ok_or_else(|| usage("Must specify a single prefix to watch"))?;
                query.push(("recurse", String::new()));
                (&["prefix"], format!("/v1/kv/{}", escape(prefix.strip_prefix('/').unwrap_or(&prefix))), Form::Keys)
            }
            "services" => (&["filter"], "/v1/catalog/services".to_owned(), Form::Whole),
            "nodes" => (&["filter"], "/v1/catalog/nodes".to_owned(), Form::Whole),
            "service" => {
                let service = text("service").ok_or_else(|| usage("Must specify a single service to watch"))?;
                query.extend(matches.get_many("tag").into_iter().flatten().cloned().map(|tag| ("tag", tag)));
                if matches.get_one::<bool>("passingonly") == Some(&true) {
                    query.push(("passing", "1".to_owned()));
                }
                let flags = &["service", "tag", "passingonly", "filter"];
                (flags, format!("/v1/health/service/{}", escape(&service)), Form::Whole)
            }
            "checks" => match (text("service"), text("state")) {
                (Some(_), Some(_)) => return Err(usage("Cannot specify service and state")),
                (Some(service), None) => {
                    (&["service", "filter"], format!("/v1/health/checks/{}", escape(&service)), Form::Whole)
                }
                (None, state) => {
                    let state = state.unwrap_or_else(|| "any".to_owned());
                    (&["state", "filter"], format!("/v1/health/state/{}", escape(&state)), Form::Whole)
                }
            },
            "event" => {
                query.extend(text("name").map(|name| ("name", name)));
                (&["name"], "/v1/event/list".to_owned(), Form::Events)
            }
            "connect_roots" => (&[], "/v1/agent/connect/ca/roots".to_owned(), Form::Whole),
            "connect_leaf" => {
                let service = text("service").ok_or_else(|| usage("Must specify a single service to watch"))?;
                (&["service"], format!("/v1/agent/connect/ca/leaf/{}", escape(&service)), Form::Whole)
            }
            other => return Err(Failure::Usage(format!("Unsupported watch type: {other}"))),
        };
        for flag in ["key", "prefix", "service", "tag", "passingonly", "state", "name", "filter"] {
            if matches.contains_id(flag) && !flags.contains(&flag) {
                return Err(Failure::Usage(format!("-{flag} means nothing with -type={kind}")));
            }
        }
        query.extend(text("filter").map(|filter| ("filter", filter)));
        Ok(Self { path, query, form })
    }
}

/// The position of a watch, and what it last passed on.
#[derive(Debug)]
pub(super) struct Seen {
    cursor: Cursor,
    /// Whether ACLs hid rows of the last response.
    pub(super) filtered: bool,
    /// The last payload that was passed on.
    payload: Option<String>,
    event: Option<String>,
}

impl Seen {
    pub(super) const fn new() -> Self {
        Self { cursor: Cursor::new(BACKOFF), filtered: false, payload: None, event: None }
    }

    /// The index of the last response; 0 if there is none.
    pub(super) fn index(&self) -> u64 {
        self.cursor.index().unwrap_or_default()
    }

    /// Records a response. Returns its payload if that differs from the last one.
    fn news(&mut self, form: Form, answer: &Response) -> Result<Option<String>, serde_json::Error> {
        self.cursor.advance(answer.index());
        let payload = match form {
            Form::Key if answer.status == 404 => "null".to_owned(),
            Form::Keys if answer.status == 404 => "[]".to_owned(),
            Form::Whole | Form::List | Form::Keys => {
                serde_json::from_slice::<&RawValue>(&answer.body)?.get().to_owned()
            }
            Form::Key => {
                let rows: Vec<&RawValue> = serde_json::from_slice(&answer.body)?;
                rows.first().map_or_else(|| "null".to_owned(), |row| outdented(row.get()))
            }
            Form::Events => match self.events(&answer.body)? {
                Some(payload) => payload,
                None => return Ok(None),
            },
        };
        let was_filtered = std::mem::replace(&mut self.filtered, answer.is_filtered());
        if self.payload.as_ref() == Some(&payload) && (form != Form::List || was_filtered == answer.is_filtered()) {
            return Ok(None);
        }
        self.payload = Some(payload.clone());
        Ok(Some(payload))
    }

    /// The events after the last one that was seen; `None` when there are no new ones.
    fn events(&mut self, body: &[u8]) -> Result<Option<String>, serde_json::Error> {
        #[derive(Deserialize)]
        struct Event {
            #[serde(rename = "ID")]
            id: String,
        }
        let rows: Vec<&RawValue> = serde_json::from_slice(body)?;
        let ids = rows.iter().map(|row| serde_json::from_str::<Event>(row.get()).map(|event| event.id));
        let ids: Vec<String> = ids.collect::<Result<_, _>>()?;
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

/// A row of an indented list, indented as a value of its own.
fn outdented(row: &str) -> String {
    row.replace("\n    ", "\n")
}

/// JSON on one line, for programs that read a line. An agent may indent its responses.
pub(super) fn compact(json: &str) -> String {
    let mut quoted = false;
    let mut escaped = false;
    let mut keep = |c: &char| {
        let kept = quoted || !c.is_ascii_whitespace();
        match c {
            _ if escaped => escaped = false,
            '\\' => escaped = true,
            '"' => quoted = !quoted,
            _ => {}
        }
        kept
    };
    json.chars().filter(|c| keep(c)).collect()
}

pub(crate) fn run(matches: &ArgMatches, world: &World) -> Result<Output, Failure> {
    let wanted = Wanted::read(matches)?;
    let words: Vec<String> = matches.get_many("child").into_iter().flatten().cloned().collect();
    let shell = matches.get_one::<bool>("shell") != Some(&false);
    let client = world.client(matches)?;
    // Later failures are retried, but a wrong address or token at the start is a mistake in the command.
    match client.block_on(poll(&client, &wanted, 0, false)) {
        Ok(_) => {}
        Err(ClientError::Status { status, .. }) if status != 403 => {}
        Err(error) => return Err(Failure::doing("Error querying Consul agent")(error)),
    }
    let mut seen = Seen::new();
    if words.is_empty() {
        let payload = client.block_on(next(&client, &wanted, &mut seen, true, complain))?;
        return Ok(Output::line(payload));
    }
    client.block_on(follow(&client, &wanted, &Program { words, shell, in_agent: false }, seen))
}

/// Runs the program for each change, until it fails or a signal ends this process.
async fn follow(client: &Client, wanted: &Wanted, program: &Program, mut seen: Seen) -> Result<Output, Failure> {
    let failed = |problem: &dyn Display| Failure::Refused(format!("Error executing handler: {problem}"));
    let mut signals = child::signals().map_err(|error| failed(&error))?;
    loop {
        let payload = tokio::select! {
            biased;
            _ = signals.next() => return Ok(Output::default()),
            payload = next(client, wanted, &mut seen, false, complain) => compact(&payload?) + "\n",
        };
        let index = seen.index().to_string();
        let ran = program.run(("CONSUL_INDEX", &index), payload.as_bytes(), &mut signals).await;
        match ran.map_err(|error| failed(&error))? {
            // A signal that stops the program also stops this process.
            Ended { asked: true, .. } => return Ok(Output::default()),
            Ended { status, .. } if status.success() => {}
            Ended { status, .. } => return Err(failed(&describe_exit(status))),
        }
    }
}

pub(super) fn complain(problem: &str) {
    let _ = writeln!(terminal::stderr(), "{problem}");
}

/// Waits until the watched data differs from what was seen. While the agent is unreachable, it keeps trying.
pub(super) async fn next(
    client: &Client,
    wanted: &Wanted,
    seen: &mut Seen,
    pretty: bool,
    complain: fn(&str),
) -> Result<String, Failure> {
    let doing = || Failure::doing("Watch errored");
    loop {
        tokio::time::sleep(seen.cursor.delay()).await;
        match poll(client, wanted, seen.index(), pretty).await {
            Ok(answer) => {
                let news = seen.news(wanted.form, &answer).map_err(|error| client.strange(&error)).map_err(doing())?;
                if let Some(payload) = news {
                    return Ok(payload);
                }
            }
            Err(error) if error.is_temporary() => {
                seen.cursor.fail(&mut Rng::new(clock::now().0));
                complain(&format!("Watch errored: {error}, retry in {:.0}s", seen.cursor.delay().as_secs_f64()));
            }
            Err(error) => return Err(doing()(error)),
        }
    }
}

pub(super) async fn poll(client: &Client, wanted: &Wanted, index: u64, pretty: bool) -> Result<Response, ClientError> {
    let mut query = wanted.query.clone();
    if index > 0 {
        query.extend([("index", index.to_string()), ("wait", WAIT.to_owned())]);
    }
    if pretty {
        query.push(("pretty", String::new()));
    }
    let answer = client.send(reqwest::Method::GET, &wanted.path, &query, Vec::new()).await?;
    let missing = answer.status == 404 && answer.body.is_empty() && matches!(wanted.form, Form::Key | Form::Keys);
    if answer.status == 200 || missing { Ok(answer) } else { Err(answer.into()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::argv;

    fn wanted(line: &str) -> Result<Wanted, String> {
        let root = Command::new("lictor").subcommand(arguments(Command::new("watch")));
        let argv = argv::normalise(&root, format!("watch {line}").split(' ').map(str::to_owned));
        let matches = root.try_get_matches_from(std::iter::once("lictor".to_owned()).chain(argv)).expect("flags");
        Wanted::read(matches.subcommand_matches("watch").expect("watch")).map_err(|failure| failure.to_string())
    }

    #[track_caller]
    fn check(line: &str, path: &str, query: &[(&'static str, &str)]) {
        let wanted = wanted(line).expect(line);
        let query: Vec<_> = query.iter().map(|(name, value)| (*name, (*value).to_owned())).collect();
        assert_eq!((wanted.path.as_str(), wanted.query), (path, query), "{line}");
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
            assert_eq!(wanted(line), Err(complaint.to_owned()), "{line}");
        }
    }

    fn answer(status: u16, index: u64, body: &str) -> Response {
        Response::new(status, http::HeaderMap::new(), body.to_owned()).with_header("x-consul-index", &index.to_string())
    }

    #[track_caller]
    fn news(seen: &mut Seen, form: Form, answer: &Response, expected: Option<&str>) {
        assert_eq!(seen.news(form, answer).expect("JSON").as_deref(), expected);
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
        let seen = &mut Seen::new();
        news(seen, Form::Key, &answer(404, 3, ""), Some("null"));
        news(seen, Form::Key, &answer(404, 4, ""), None);
        news(seen, Form::Key, &answer(200, 5, "[{\"Key\":\"a\"}]"), Some("{\"Key\":\"a\"}"));
        news(seen, Form::Key, &answer(200, 9, "[{\"Key\":\"a\"}]"), None);
        assert_eq!(seen.index(), 9);
        news(seen, Form::Key, &answer(200, 2, "[{\"Key\":\"b\"}]"), Some("{\"Key\":\"b\"}"));
        assert_eq!(seen.index(), 2, "the server was reset");
        let seen = &mut Seen::new();
        news(
            seen,
            Form::Key,
            &answer(200, 1, "[\n    {\n        \"Key\": \"a\"\n    }\n]\n"),
            Some("{\n    \"Key\": \"a\"\n}"),
        );
        let seen = &mut Seen::new();
        news(seen, Form::Keys, &answer(404, 3, ""), Some("[]"));
        assert!(seen.news(Form::Whole, &answer(200, 4, "{")).is_err());
    }

    #[test]
    fn events_are_handed_on_once() {
        let seen = &mut Seen::new();
        news(seen, Form::Events, &answer(200, 1, "[]"), Some("[]"));
        news(seen, Form::Events, &answer(200, 2, "[]"), None);
        news(seen, Form::Events, &answer(200, 3, r#"[{"ID":"a"},{"ID":"b"}]"#), Some(r#"[{"ID":"a"},{"ID":"b"}]"#));
        news(seen, Form::Events, &answer(200, 3, r#"[{"ID":"a"},{"ID":"b"}]"#), None);
        news(seen, Form::Events, &answer(200, 4, r#"[{"ID":"b"},{"ID":"c"}]"#), Some(r#"[{"ID":"c"}]"#));
    }
}
