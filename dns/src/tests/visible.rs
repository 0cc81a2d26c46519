//! A source that leaves the permissions to the answer, against one that copies the readable rows.

use super::fixture::{Whole, catalog, question, written};
use crate::Settings;
use crate::message::{self, Needs, Outcome, Transport};
use crate::slot::Slots;
use crate::source::{Source, Unavailable};
use futures_util::FutureExt as _;
use hickory_proto::op::Message;
use lictor_catalog::acl::{Level, Resource, Rights, Rule};
use lictor_catalog::{Authorizer, Scope, Store};
use std::ops::Deref;

const TEXT: &str = "
    node a.east 10.0.0.1
    node b.east 10.0.0.1
    node c 10.0.0.3
    service a.east web web 80 tags=x.y
    service b.east web web 81 addr=10.0.0.9 check=warning weights=2/1
    service c db db 80 addr=10.0.0.9
    service c alias alias 80 addr=web.service.consul
    service c indirect indirect 80 addr=geo.query.consul
    service a.east consul consul 8300
    query geo web
    query aliased alias
";

struct Restricted {
    store: Store,
    /// Of the agent's token, and of that of the prepared queries.
    rights: [Rights; 2],
    copies: bool,
}

struct Held(Store, Rights);

impl Deref for Held {
    type Target = Store;

    fn deref(&self) -> &Store {
        &self.0
    }
}

impl Source for Restricted {
    type Held = Held;

    fn load(&self, scope: &Scope) -> Result<Option<Held>, Unavailable> {
        let rights = &self.rights[usize::from(matches!(scope, Scope::Prepared(_)))];
        let store = if self.copies { self.store.part_for(scope, rights).seen_by(rights) } else { self.store.clone() };
        Ok(Some(Held(store, rights.clone())))
    }

    async fn fetch(&self, _: Scope) -> Result<Held, Unavailable> {
        Err(Unavailable)
    }

    fn unfiltered<'a>(&self, held: &'a Held) -> Option<(&'a Store, &'a dyn Authorizer)> {
        (!self.copies).then_some((&held.0, &held.1))
    }

    fn now_unix(&self) -> u32 {
        1000
    }
}

#[test]
fn hidden_rows_appear_in_no_answer() {
    let hidden = [
        (Resource::Key, ""),
        (Resource::Node, "a"),
        (Resource::Node, ""),
        (Resource::Service, "web"),
        (Resource::Service, ""),
    ];
    let all = hidden.map(|(resource, name)| {
        Rights::new(true, &[Rule { resource, name: name.to_owned(), prefix: true, level: Level::Deny }])
    });
    let names = "web.service y.web.service 0a000001.web.service alias.service indirect.service web.connect web.virtual \
                 geo.query aliased.query a.east.node east.node";
    let forward = names.split(' ').flat_map(|name| ["A", "SRV", "NS"].map(|kind| format!("{name}.consul. {kind}")));
    let questions = Vec::from_iter(forward.chain([1, 9].map(|host| format!("{host}.0.0.10.in-addr.arpa. PTR"))));
    for rights in all.iter().flat_map(|own| all.iter().map(|of_query| [own.clone(), of_query.clone()])) {
        let sources = [true, false].map(|copies| Restricted { store: catalog(TEXT), rights: rights.clone(), copies });
        for text in &questions {
            let [copied, direct] = sources.each_ref().map(|source| {
                let mut out = Vec::new();
                message::respond(
                    &question(text).to_vec().unwrap(),
                    Transport::Tcp,
                    &Settings::default(),
                    source,
                    &mut |_| 0,
                    &mut out,
                );
                written(&Message::from_vec(&out).unwrap())
            });
            assert_eq!(direct, copied, "{text} with {rights:?}");
        }
    }
}

#[test]
fn only_a_very_large_service_leaves_the_receiving_thread() {
    let instances: String = (0..4096).map(|id| format!("service c i{id} large 80\n")).collect();
    let source = Whole(catalog(&format!("{TEXT}{instances}")));
    let settings = Settings::default();
    let mut out = Vec::new();
    let mut respond = |text| {
        let read = message::read(&question(text).to_vec().unwrap(), Transport::Udp, &settings);
        message::respond_with_basis(read, Some(&Slots::default()), &settings, &source, &mut |_| 0, &mut out).0
    };
    assert!(matches!(respond("web.service.consul. A"), Outcome::Replied));
    let Outcome::Waits(mut question, Needs::Thread(scope)) = respond("large.service.consul. A") else {
        panic!("it was answered")
    };
    message::resolve(&mut question, scope, &settings, &source, async {}, &mut |_| 0, &mut out)
        .now_or_never()
        .unwrap()
        .unwrap();
    assert!(written(&Message::from_vec(&out).unwrap()).contains("10.0.0.3"));
}
