//! Malformed requests of proxies: see `lictor_agent::malformed`.

use crate::proto::TYPE_PREFIX;
use crate::proto::discovery::{ClientNode, DeltaDiscoveryRequest, DiscoveryRequest, Metadata, Node, Status, Text};
use crate::request::frame;
use crate::resources::Kind;
use crate::{Decoder, Resources, Session, discovery};
use lictor_base::malformed::{Seeds, Verdict};

/// Fuzz target for a delta stream. Checks that each request round-trips, and gets at most one response of each type.
pub fn stream(bytes: &[u8]) -> Verdict {
    let mut decoder = Decoder::default();
    let mut session = Session::default();
    session.update(Resources::default());
    decoder.push(bytes);
    let mut verdict = Err("no complete request".to_owned());
    while let Some(request) = decoder.request().map_err(|error| error.to_string())? {
        let mut again = Decoder::default();
        again.push(&frame(&request.0));
        assert_eq!(again.request(), Ok(Some(request.clone())));
        session.receive(request).map_err(|error| error.to_string())?;
        assert!(std::iter::from_fn(|| session.response()).nth(Kind::ALL.len()).is_none());
        verdict = Ok(());
    }
    verdict
}

/// Seed input for `stream`: a proxy that reconnects and rejects a response.
pub fn seeds() -> Seeds {
    let of =
        |kind: Kind| DeltaDiscoveryRequest { type_url: format!("{TYPE_PREFIX}{}", kind.name()), ..Default::default() };
    let requests = [
        DeltaDiscoveryRequest {
            node: Some(Node { id: "web-sidecar-proxy".to_owned() }),
            initial_resource_versions: [("api".to_owned(), "1".to_owned())].into(),
            ..of(Kind::Cluster)
        },
        DeltaDiscoveryRequest { resource_names_subscribe: vec!["api".to_owned()], ..of(Kind::Endpoints) },
        DeltaDiscoveryRequest {
            response_nonce: "1".to_owned(),
            error_detail: Some(Status { message: "refused".to_owned() }),
            ..of(Kind::Cluster)
        },
    ];
    vec![("reconnect", requests.iter().flat_map(frame).collect())]
}

/// Fuzz target for a state-of-the-world stream. Checks that parsing names is safe, and that the responses are finite.
pub fn discovery_stream(bytes: &[u8]) -> Verdict {
    let mut session = discovery::Session::default();
    let settings = lictor_dns::Settings::default();
    session.receive(bytes).map_err(|error| error.to_string())?;
    session.token().ok_or("no complete request")?;
    let names: Vec<_> = session.names().map(str::to_owned).collect();
    for name in &names {
        assert!(lictor_dns::Target::parse(name, &settings).is_none_or(|target| target.service().len() <= name.len()));
        session.update(name, Some(discovery::Endpoints::default()));
    }
    assert!(std::iter::from_fn(|| session.response()).nth(names.len() + 2).is_none());
    Ok(())
}

/// Seed input for `discovery_stream`: a gRPC client with a token.
pub fn discovery_seeds() -> Seeds {
    let fields = [("token".to_owned(), Text { string_value: Some("secret".to_owned()) })].into();
    let node = ClientNode { metadata: Some(Metadata { fields }), ..Default::default() };
    let requests = [Kind::Listener, Kind::Cluster, Kind::Endpoints].map(|kind| DiscoveryRequest {
        version_info: String::new(),
        node: Some(node.clone()),
        resource_names: vec!["web:80".to_owned(), "v1.web.service.dc2.consul".to_owned()],
        type_url: format!("{TYPE_PREFIX}{}", kind.name()),
        response_nonce: "1".to_owned(),
        error_detail: Some(Status { message: "refused".to_owned() }),
    });
    vec![("client", requests.iter().flat_map(frame).collect())]
}
