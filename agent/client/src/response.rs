//! A response of an agent, with any status.

use crate::ClientError;
use bytes::Bytes;
use http::HeaderMap;
use lictor_base::outcome;
use serde::Deserialize;

/// A complete response with any status. The type has no `Debug`, since the body may contain a private key.
pub struct Response {
    pub status: u16,
    pub body: Bytes,
    headers: HeaderMap,
    address: String,
}

impl Response {
    pub fn new(status: u16, headers: HeaderMap, body: impl Into<Bytes>) -> Self {
        Self { status, body: body.into(), headers, address: "the agent".to_owned() }
    }

    /// Sets the agent's address, which decoding errors will name.
    pub fn with_address(self, address: String) -> Self {
        Self { address, ..self }
    }

    /// Adds a header, unless its name or value is invalid.
    pub fn with_header(mut self, name: &str, value: &str) -> Self {
        self.headers.extend(name.parse::<http::HeaderName>().ok().zip(value.as_bytes().try_into().ok()));
        self
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        str::from_utf8(self.headers.get(name)?.as_bytes()).ok()
    }

    pub fn index(&self) -> Option<u64> {
        self.header("x-consul-index")?.parse().ok()
    }

    /// Whether ACLs hid some rows.
    pub fn is_filtered(&self) -> bool {
        self.header("x-consul-results-filtered-by-acls") == Some("true")
    }

    /// The response, if its status is 200.
    pub fn success(self) -> Result<Self, ClientError> {
        if self.status == 200 { Ok(self) } else { Err(self.into()) }
    }

    /// As [`Self::success`], with `None` for 404.
    pub fn found(self) -> Result<Option<Self>, ClientError> {
        if self.status == 404 { Ok(None) } else { self.success().map(Some) }
    }

    /// Whether this is the 404 for a missing KV key or prefix, which is the only 404 with an empty body.
    pub fn is_missing_key(&self) -> bool {
        self.status == 404 && self.body.is_empty()
    }

    pub fn json<'a, T: Deserialize<'a>>(&'a self) -> Result<T, ClientError> {
        serde_json::from_slice(&self.body)
            .map_err(|error| ClientError::Decode { address: self.address.clone(), cause: error.to_string() })
    }
}

impl From<Response> for ClientError {
    fn from(response: Response) -> Self {
        let body = match (response.status, &*response.body) {
            // Like Consul, an agent gives no reason for this refusal.
            (400, b"") => "a name may have an unprintable character, such as a line break".to_owned(),
            (_, body) => String::from_utf8_lossy(body).trim_end().to_owned(),
        };
        let missing_rule = response.header("x-lictor-missing-rule").map(str::to_owned);
        let is_outcome_unknown = outcome::is_unknown(response.status, response.header(outcome::HEADER), &response.body);
        Self::Status { status: response.status, body, missing_rule, is_outcome_unknown }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_rule_may_name_any_text() {
        let rule = r#"key "Zürich" { policy = "read" }"#;
        let error =
            ClientError::from(Response::new(403, HeaderMap::new(), "").with_header("x-lictor-missing-rule", rule));
        assert!(matches!(error, ClientError::Status { missing_rule: Some(found), .. } if found == rule));
    }
}
