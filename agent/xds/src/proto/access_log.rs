//! Access logs.

use super::Named;
use super::core::{Any, DataSource, Struct};
use prost::Message;

/// `envoy.config.accesslog.v3.AccessLog`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct AccessLog {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(message, optional, tag = "2")]
    pub(crate) filter: Option<AccessLogFilter>,
    #[prost(message, optional, tag = "4")]
    pub(crate) typed_config: Option<Any>,
}

/// `envoy.config.accesslog.v3.AccessLogFilter`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct AccessLogFilter {
    #[prost(message, optional, tag = "9")]
    pub(crate) response_flag_filter: Option<ResponseFlagFilter>,
}

/// `envoy.config.accesslog.v3.ResponseFlagFilter`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ResponseFlagFilter {
    #[prost(string, repeated, tag = "1")]
    pub(crate) flags: Vec<String>,
}

/// `envoy.extensions.access_loggers.file.v3.FileAccessLog`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct FileAccessLog {
    #[prost(string, tag = "1")]
    pub(crate) path: String,
    #[prost(message, optional, tag = "5")]
    pub(crate) log_format: Option<SubstitutionFormatString>,
}

impl Named for FileAccessLog {
    const NAME: &str = "envoy.extensions.access_loggers.file.v3.FileAccessLog";
}

/// `envoy.extensions.access_loggers.stream.v3.StdoutAccessLog`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct StdoutAccessLog {
    #[prost(message, optional, tag = "1")]
    pub(crate) log_format: Option<SubstitutionFormatString>,
}

impl Named for StdoutAccessLog {
    const NAME: &str = "envoy.extensions.access_loggers.stream.v3.StdoutAccessLog";
}

/// `envoy.extensions.access_loggers.stream.v3.StderrAccessLog`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct StderrAccessLog {
    #[prost(message, optional, tag = "1")]
    pub(crate) log_format: Option<SubstitutionFormatString>,
}

impl Named for StderrAccessLog {
    const NAME: &str = "envoy.extensions.access_loggers.stream.v3.StderrAccessLog";
}

/// `envoy.config.core.v3.SubstitutionFormatString`
#[derive(Clone, PartialEq, Message)]
pub(crate) struct SubstitutionFormatString {
    #[prost(message, optional, tag = "2")]
    pub(crate) json_format: Option<Struct>,
    #[prost(message, optional, tag = "5")]
    pub(crate) text_format_source: Option<DataSource>,
}
