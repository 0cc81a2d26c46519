//! Parses the annotations of a Kubernetes Service, which have the same names as for consul-k8s.

use super::Settings;
use super::objects::{ANNOTATION, Port, Service};
use crate::sync::{SERVICE_NAME_FORM, service_name, tags};
use lictor_base::boolean::parse_bool;
use std::collections::BTreeMap;

/// Maximum total size of the annotations in bytes. Every instance repeats them.
const ANNOTATIONS_MAX: usize = 8 << 10;

#[derive(Debug, thiserror::Error)]
pub(super) enum AnnotationError {
    #[error("the annotation {ANNOTATION}{0} is ignored: it must be {1}")]
    Invalid(&'static str, &'static str),
    #[error("its tags and meta are ignored: its annotations {ANNOTATION}* have more than {ANNOTATIONS_MAX} bytes")]
    TooLarge,
}

/// The parsed annotations of a Service. An invalid annotation is replaced by its default.
pub(super) struct Annotations<'a> {
    pub(super) is_synced: bool,
    pub(super) name: Option<&'a str>,
    /// The Service port to register. If `None`, the port is `number`.
    pub(super) port: Option<&'a Port>,
    pub(super) number: u16,
    pub(super) weight: u16,
    pub(super) tags: Vec<String>,
    pub(super) meta: Vec<(&'a str, &'a str)>,
    pub(super) errors: Vec<AnnotationError>,
}

impl<'a> Annotations<'a> {
    pub(super) fn of(settings: &Settings, service: &'a Service) -> Self {
        let all = &service.metadata.annotations;
        let ports = &service.spec.ports;
        let mut reader = AnnotationReader { all, errors: Vec::new() };
        let is_synced = reader.read("sync", "true or false", parse_bool).unwrap_or(!settings.annotated_only);
        let name = reader.read("name", SERVICE_NAME_FORM, service_name);
        let port = reader.read("port", "a port number, or the name of one of its ports", |text| {
            let named = ports.iter().find(|port| port.name == text);
            named.map(|port| (Some(port), 0)).or_else(|| Some((None, positive(text)?)))
        });
        let (port, number) = port.unwrap_or_else(|| (ports.first(), 0));
        let weight = reader.read("weight", "a number from 1 to 65535", positive).unwrap_or(1);

        let errors = reader.errors;
        let mut annotations =
            Self { is_synced, name, port, number, weight, tags: Vec::new(), meta: Vec::new(), errors };
        if all.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>() > ANNOTATIONS_MAX {
            annotations.errors.push(AnnotationError::TooLarge);
        } else {
            annotations.tags = all.get("tags").map(|text| tags(text)).unwrap_or_default();
            annotations.meta =
                all.iter().filter_map(|(key, value)| Some((key.strip_prefix("meta-")?, value.as_str()))).collect();
        }

        if !is_synced {
            annotations.errors.retain(|error| matches!(error, AnnotationError::Invalid("sync", _)));
        }
        annotations
    }
}

struct AnnotationReader<'a> {
    all: &'a BTreeMap<String, String>,
    errors: Vec<AnnotationError>,
}

impl<'a> AnnotationReader<'a> {
    fn read<T>(&mut self, key: &'static str, form: &'static str, parse: impl Fn(&'a str) -> Option<T>) -> Option<T> {
        let value = parse(self.all.get(key)?.trim());
        self.errors.extend(value.is_none().then_some(AnnotationError::Invalid(key, form)));
        value
    }
}

fn positive(text: &str) -> Option<u16> {
    text.parse().ok().filter(|number| *number > 0)
}
