//! Gossip for benchmarks with more members than can run on one machine. The members share one address, acknowledge
//! probes, and do nothing else.

use super::identity::{Identity, SwimMessage, WireState};
use super::keyring::KeyLengthError;
use super::message::{self, RequestContent};
use super::seal::{Kind, Seal};
use super::wire::{self, Item, NodeMeta, Numbered, PushPull, Request, Response, Row};
use super::{GossipConfig, Lineage, Member};
use foca::{Header, Message};
use std::collections::BTreeMap;
use std::sync::Arc;
use uuid::Uuid;

/// Simulates the gossip of many members at one address.
pub struct StandIns {
    seal: Seal,
    datacenter: String,
    lineage: Lineage,
    rows: BTreeMap<Uuid, Row>,
}

impl StandIns {
    /// # Errors
    /// [`KeyLengthError`] for a key of the configuration.
    pub fn new(config: &GossipConfig, lineage: Lineage) -> Result<Self, KeyLengthError> {
        let seal = Seal::new(&config.keys, &config.datacenter, &config.label, config.nonce_seed)?;
        Ok(Self { seal, datacenter: config.datacenter.clone(), lineage, rows: BTreeMap::new() })
    }

    /// Adds a member, or restarts it.
    pub fn start(&mut self, member: &Member) {
        let counter = self.rows.get(&member.id).map_or(1, |row| row.identity.counter + 1);
        let mut tags = BTreeMap::clone(&member.tags);
        tags.insert(super::lineage::LINEAGE_TAG.to_owned(), self.lineage.to_string());
        let meta = NodeMeta { id: member.id, counter, version: 1, name: member.name.clone(), tags: Arc::new(tags) };
        let row = Row {
            identity: Identity { id: member.id, counter, address: member.address },
            incarnation: 0,
            state: WireState::Alive,
            left: false,
            pruned: false,
            down_ms: 0,
            meta: Some(meta),
        };
        self.rows.insert(member.id, row);
    }

    /// The push/pull that tells `target` of one member, or of all.
    pub fn announcement(&mut self, target: Uuid, member: Option<Uuid>) -> Option<Vec<u8>> {
        let rows: Vec<Row> = match member {
            Some(id) => self.rows.get(&id).cloned().into_iter().collect(),
            None => self.rows.values().cloned().collect(),
        };
        let state = PushPull {
            datacenter: self.datacenter.clone(),
            label: String::new(),
            from: rows.first()?.identity,
            rows,
            event_clock: 0,
            events: Vec::new(),
            adds_list: false,
        };
        let payload = wire::write(&Numbered { number: 0, content: Request::PushPull { target, state } });
        Some(self.seal.wrap(Kind::Request, &payload))
    }

    /// Whether this response to an announcement says that it was merged.
    pub fn is_accepted(&self, response: &[u8]) -> bool {
        matches!(message::decode_response(&self.seal, 0, response), Ok((Response::State(_), ..)))
    }

    /// The ack for a packet that is a probe.
    pub fn ack(&mut self, packet: &[u8]) -> Option<Vec<u8>> {
        let payload = self.seal.open(Kind::Packet, packet).ok()?;
        let (swim, _) = wire::split(&payload, |_, _| true)?;
        let Header { src, dst, message: Message::Ping(number), .. } = SwimMessage::read(swim).ok()?.header else {
            return None;
        };
        let header = Header { src: dst, src_incarnation: 0, dst: src, message: Message::Ack(number) };
        let swim = SwimMessage { header, updates: Vec::new() }.write().ok()?;
        let mut payload = Vec::new();
        for part in [swim, wire::write(&Item::Cluster(self.lineage))] {
            wire::append(&mut payload, &part, usize::MAX);
        }
        Some(self.seal.wrap(Kind::Packet, &payload))
    }

    /// The response to a request over TCP: a pong for a ping, and no list for anything else.
    pub fn response(&mut self, request: &[u8]) -> Option<Vec<u8>> {
        let request = message::decode_request(&self.seal, request, false).ok()?;
        let RequestContent::Decoded(content, ..) = request.content else { return None };
        let content = match *content {
            Request::Ping { target, .. } => Response::Pong { from: self.rows.get(&target)?.identity, incarnation: 0 },
            _ => Response::Wait,
        };
        Some(self.seal.wrap(Kind::Response, &wire::write(&Numbered { number: request.number, content })))
    }
}
