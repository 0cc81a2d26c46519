//! HTTP requests to the receivers of notifications. Requests are rare, so each has its own client and connection.

use bytes::Bytes;
use http::{Request, header};
use lictor_cloud::client::{Client, ClientError, Settings, retry_after};
use lictor_dispatch::notify::state::{DELIVERY_TIMEOUT, Delivery, DeliveryError};

pub(crate) async fn deliver(delivery: Delivery<'_>) -> Result<(), DeliveryError> {
    // Only the head is read: the status decides, whatever size the body has.
    let response = send(delivery).await.map_err(|error| match error {
        ClientError::Transport(cause) => DeliveryError::Transport(cause),
        error => DeliveryError::NotSent(error.to_string()),
    })?;
    if response.status().is_success() {
        return Ok(());
    }
    Err(DeliveryError::Status { status: response.status().as_u16(), retry_after: retry_after(response.headers()) })
}

async fn send(delivery: Delivery<'_>) -> Result<reqwest::Response, ClientError> {
    let (ca, request) = match delivery {
        Delivery::Message(block, body) => {
            let mut request = Request::post(block.url.reveal());
            if !block.headers.contains_key(header::CONTENT_TYPE.as_str()) {
                request = request.header(header::CONTENT_TYPE, "application/json");
            }
            for (name, value) in &block.headers {
                request = request.header(name, value.reveal());
            }
            (block.ca_for(&block.url), request.body(Bytes::from(body.to_owned())))
        }
        Delivery::Heartbeat(block, url) => (block.ca_for(url), Request::get(url.reveal()).body(Bytes::new())),
    };
    let client = Client::new(&Settings { ca: ca.map(Vec::from), ..Settings::default() })?;
    client.open(request.or(Err(ClientError::Invalid))?, DELIVERY_TIMEOUT).await
}
