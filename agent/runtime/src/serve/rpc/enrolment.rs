//! The server port's endpoints for enrolment and refresh, whose requests carry their own credential.

use super::{Connection, PortResponse, reply};
use crate::driver::dispatch::Dispatcher;
use bytes::Bytes;
use http::StatusCode;
use lictor_api::rpc::refresh::RefreshRequest;
use lictor_api::rpc::transport::RpcError;
use lictor_api::rpc::{self, SettingsRequest};
use lictor_core::unserved::Unserved;
use lictor_dispatch::port::enrol::{self, EnrolmentError};
use uuid::Uuid;

/// The certificate or the settings for a new agent, or the reason for a refusal.
pub(super) fn enrolment_response<T: Into<Bytes>>(result: Result<T, EnrolmentError>) -> PortResponse {
    match result {
        Ok(body) => reply(StatusCode::OK, body),
        Err(EnrolmentError::Unserved(reason)) => reply(StatusCode::SERVICE_UNAVAILABLE, reason.to_string()),
        Err(reason) => reply(StatusCode::FORBIDDEN, reason.to_string()),
    }
}

/// Serves a new agent's request for its settings. A follower forwards it to the leader.
pub(super) async fn settings(request: SettingsRequest, machine: Uuid, dispatcher: &Dispatcher) -> PortResponse {
    let key = dispatcher.state.gossip_keys.borrow().first().cloned();
    let settings = enrol::settings_for(dispatcher, &request, machine, key.as_ref()).await;
    let leader = dispatcher.handle.view.load().leader.as_ref().map(|leader| leader.rpc);
    match (settings, leader) {
        (Err(EnrolmentError::Unserved(Unserved::NoLeader)), Some(leader)) if !request.passed => {
            match dispatcher.client.settings(leader, &SettingsRequest { passed: true, ..request }, machine).await {
                Ok(settings) => reply(StatusCode::OK, settings),
                Err(RpcError::Denied(reason)) => reply(StatusCode::FORBIDDEN, reason),
                Err(RpcError::Unserved(reason)) => enrolment_response::<Bytes>(Err(reason.into())),
                Err(_) => enrolment_response::<Bytes>(Err(Unserved::NoLeader.into())),
            }
        }
        (settings, _) => enrolment_response(settings),
    }
}

pub(super) async fn refresh(request: RefreshRequest, connection: &Connection) -> PortResponse {
    let Connection { dispatcher, session, .. } = connection;
    let authorities = dispatcher.client.tls.advertised_cas();
    let response = enrol::refresh::serve(&**dispatcher, &request, session.is_verified_server(), authorities).await;
    enrolment_response(response.map(|response| rpc::encode(&response)))
}
