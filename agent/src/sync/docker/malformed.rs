//! Malformed responses of a container engine: see [`crate::malformed`].

use super::Settings;
use super::instances::{CONTAINER_KEY, convert};
use super::mirror::Registration;
use super::objects::{EventDecoder, Inspection, Summary, decode, signal_number};
use lictor_base::malformed::Verdict;
use lictor_client::escape;
use reqwest::Url;
use std::net::Ipv4Addr;

/// Fuzzes the engine's responses: decodes the bytes as an event stream, a container list, and a container's inspection.
pub(crate) fn response(bytes: &[u8]) -> Verdict {
    let signals = event_signals(bytes, usize::MAX);
    assert_eq!(signals, event_signals(bytes, 7), "events do not depend on the chunks");
    if signals.is_some_and(|signals| !signals.is_empty()) || decode::<Vec<Summary>>(bytes).is_ok() {
        return Ok(());
    }
    let inspection: Inspection = decode(bytes).map_err(|error| error.to_string())?;
    for internal in [false, true] {
        check_instances(&Settings { all: true, internal, ..Settings::default() }, &inspection);
    }
    Ok(())
}

fn event_signals(bytes: &[u8], chunk_size: usize) -> Option<Vec<Option<u8>>> {
    let mut decoder = EventDecoder::default();
    let mut signals = Vec::new();
    for chunk in bytes.chunks(chunk_size) {
        signals.extend(decoder.push(chunk).ok()?.iter().map(|event| signal_number(&event.actor.attributes.signal)));
    }
    Some(signals)
}

/// Asserts that no label can change an instance's container ID, the URL path of requests about it, or its check's host.
fn check_instances(settings: &Settings, inspection: &Inspection) {
    let container = convert(settings, inspection);
    for instance in container.instances {
        assert_eq!(instance.meta[CONTAINER_KEY], inspection.id);
        let url = format!("http://agent/deregister/{}", escape(&instance.id));
        assert_eq!(Url::parse(&url).map(String::from), Ok(url));
        let target = Some(Ipv4Addr::new(192, 0, 2, 1).into());
        let registration =
            Registration { instance, target, health: container.health, status: None, origin: Default::default() };
        if let Some(Some(check)) = registration.body(settings).checks.get(1)
            && let url = &check.http
            && !url.is_empty()
        {
            assert!(Url::parse(url).is_ok_and(|url| url.host_str() == Some("192.0.2.1")), "{url}");
        }
    }
}
