use super::*;
use lictor_api::acl::Permissions;
use lictor_api::call::Reply;
use lictor_api::http::answer;
use lictor_api::rpc::views::{History, Stamp};
use lictor_api::rpc::{self, Malformed};
use lictor_catalog::command::{Command, Deregister, Entry, Register};
use lictor_catalog::{Node, Service};
use uuid::Uuid;

const fn at(s: u64) -> Instant {
    Instant(s * 1_000_000_000)
}

fn scope(name: impl ToString) -> Scope {
    Scope::Service(name.to_string())
}

fn apply(store: &mut Store, command: Command) {
    store.apply(Index(store.index().0 + 1), &Entry { time_ms: 0, id: 0, command });
}

fn register(store: &mut Store, name: &str) {
    let node = Node { name: name.into(), address: "10.0.0.1".to_owned(), ..Node::default() };
    let service = Service { node: name.into(), id: "web".into(), name: "web".into(), ..Service::default() };
    apply(store, Command::Register(Box::new(Register { node, service: Some(service), ..Register::default() })));
}

/// A catalog with the service `web` on these nodes.
fn catalog(nodes: &[&str]) -> Store {
    let mut store = Store::default();
    nodes.iter().for_each(|node| register(&mut store, node));
    store
}

/// The views of the watches that are due.
fn watched_views(cache: &mut Entries, now: Instant) -> Vec<WatchedView> {
    let view = |request| match request {
        Request::Watch { view, .. } => Some(view),
        Request::Heartbeat { .. } => None,
    };
    cache.watches(now).into_iter().filter_map(view).collect()
}

/// Admits a view that is current at `now`, and subscribes to it if it has rows.
fn keep(cache: &mut Entries, scope: Scope, rows: Store, now: Instant) {
    let has_rows = row_count(&rows) > 0;
    let content = Content::Rows { scope: scope.clone(), whole: true, fingerprint: rows.digest() };
    let update = current_update(cache.next_request(now), rows.index(), content);
    cache.admit(update, rows, now);
    if has_rows {
        cache.want(scope, now);
    }
}

fn current_update(request: u64, index: Index, content: Content) -> Update {
    let stamp = Stamp { history: Some(FIRST), index: Some(index), age: Duration::ZERO };
    Update { request, stamp, token_expires_ms: None, content }
}

/// Has a server respond to the watches that are due, and returns for each whether its view had changed.
fn tell(cache: &mut Entries, catalog: &Store, now: Instant) -> Vec<bool> {
    let mut changes = Vec::new();
    for request in cache.watches(now) {
        let Request::Watch { sent, view: WatchedView { scope, known }, .. } = request else { continue };
        let rows = catalog.part(&scope);
        let (version, since) = known.unwrap_or_default();
        let fingerprint = rows.digest();
        if fingerprint != version {
            let content = Content::Rows { scope, whole: known.is_none(), fingerprint };
            cache.admit(current_update(sent, catalog.index(), content), rows.changes(since), now);
        }
        changes.push(fingerprint != version);
    }
    changes
}

#[test]
fn a_part_follows_what_comes_and_what_goes() {
    let mut entries = Entries::default();
    let mut catalog = catalog(&["a", "b"]);
    let nodes = |entries: &mut Entries, s| {
        entries.without_fetch(&scope("web"), false, at(s)).map(|cached| cached.store.nodes().count())
    };
    entries.follow_another();
    keep(&mut entries, scope("web"), catalog.part(&scope("web")), at(10));
    assert_eq!(nodes(&mut entries, 10), None, "no server was told of it yet");
    assert_eq!(tell(&mut entries, &catalog, at(10)), [false]);
    assert_eq!(nodes(&mut entries, 11), Some(2));
    entries.follow_another();
    register(&mut catalog, "c");
    assert_eq!(tell(&mut entries, &catalog, at(12)), [true]);
    assert_eq!(nodes(&mut entries, 12), Some(3));
    apply(&mut catalog, Command::Deregister(Deregister::Node("a".into())));
    assert_eq!(tell(&mut entries, &catalog, at(13)), [true]);
    assert_eq!(nodes(&mut entries, 13), Some(3), "as before, until all of it is there");
    assert_eq!(tell(&mut entries, &catalog, at(13)), [true]);
    assert_eq!(nodes(&mut entries, 13), Some(2));
    let age = entries.without_fetch(&scope("web"), false, at(70)).unwrap().age;
    assert_eq!(age.as_secs_f64().round(), 57.0);
    entries.follow_another();
    assert!(tell(&mut entries, &catalog, at(70) + IDLE + Duration::from_secs(1)).is_empty());
    assert_eq!(nodes(&mut entries, 5000), None, "it was not asked for, and follows no longer");
}

#[test]
fn a_server_that_is_behind_takes_nothing_back() {
    let mut entries = Entries::default();
    let mut catalog = catalog(&["a"]);
    let old = catalog.part(&scope("web"));
    entries.follow_another();
    keep(&mut entries, scope("web"), old.clone(), at(10));
    tell(&mut entries, &catalog, at(10));
    register(&mut catalog, "b");
    entries.follow_another();
    tell(&mut entries, &catalog, at(11));
    keep(&mut entries, scope("web"), old, at(12));
    assert_eq!(entries.without_fetch(&scope("web"), false, at(12)).map(|cached| cached.store.nodes().count()), Some(2));
}

#[test]
fn what_the_agent_has_written_is_not_read_from_older_parts() {
    let mut entries = Entries::default();
    let catalog = catalog(&["a"]);
    entries.follow_another();
    keep(&mut entries, scope("web"), catalog.part(&scope("web")), at(10));
    tell(&mut entries, &catalog, at(10));
    entries.wrote(at(11));
    let mut holds = |ms: u64| entries.without_fetch(&scope("web"), false, Instant(ms * 1_000_000)).is_some();
    assert_eq!([holds(11_000), holds(12_000), holds(12_001)], [false, false, true]);
}

#[test]
fn the_name_that_was_not_asked_for_the_longest_makes_room_and_an_unknown_one_takes_none() {
    let part = catalog(&["a"]).part(&scope("web"));
    let mut entries = Entries::default();
    for name in 0..BUDGET.entries {
        keep(&mut entries, scope(name), part.clone(), at(name as u64));
    }
    assert!(entries.last(&scope(0), at(5000)).is_some());
    keep(&mut entries, scope("new"), part.clone(), at(5001));
    keep(&mut entries, scope("unknown"), catalog(&["a"]).part(&scope("unknown")), at(5002));
    let mut cached = |name: &str| entries.last(&scope(name), at(6000)).is_some();
    assert_eq!(
        [cached("0"), cached("1"), cached("200"), cached("new"), cached("unknown")],
        [true, false, true, true, false]
    );
    assert_eq!(entries.subscribed_views, BUDGET.entries / 32 * 31);
}

#[test]
fn parts_outlive_the_agent_for_the_same_token() {
    let mut entries = Entries::default();
    let catalog = catalog(&["a"]);
    entries.switch_token("secret");
    keep(&mut entries, scope("web"), catalog.part(&scope("web")), at(100));
    entries.follow_another();
    watched_views(&mut entries, at(100));
    let saved = entries.to_save(at(103), 1_000_000).expect("it is new").encode();
    assert!(entries.to_save(at(104), 1_001_000).is_none(), "nothing has changed");
    for (token, found) in [("secret", Some(Duration::from_secs(13))), ("other", None)] {
        let mut entries = Entries::default();
        entries.switch_token(token);
        entries.restore(&saved, at(5), 1_010_000).expect("sound");
        assert!(entries.without_fetch(&scope("web"), false, at(5)).is_none(), "servers are asked first");
        assert_eq!(entries.last(&scope("web"), at(5)).map(|cached| cached.age), found, "{token}");
    }
    for byte in 0..saved.len() {
        let mut damaged = saved.clone();
        damaged[byte] ^= 1;
        assert_eq!(Entries::default().restore(&damaged, at(5), 0), Err(Malformed), "byte {byte}");
    }
}

const FIRST: History = History { cluster: Uuid::from_u128(1 << 100), restore: None };

/// A server with this catalog, last confirmed by a leader at second `confirmed`.
struct Server {
    catalog: Store,
    history: History,
    confirmed: u64,
}

impl Server {
    fn new(nodes: &[&str], confirmed: u64) -> Self {
        Self { catalog: catalog(nodes), history: FIRST, confirmed }
    }

    fn respond(&self, cache: &mut Entries, second: u64, content: Content, rows: Store) -> Option<CachedRows> {
        let age = Duration::from_secs(second.saturating_sub(self.confirmed));
        let stamp = Stamp { history: Some(self.history), index: Some(self.catalog.index()), age };
        let request = cache.next_request(at(second));
        cache.admit(Update { request, stamp, token_expires_ms: None, content }, rows, at(second))
    }

    fn fetch(&self, cache: &mut Entries, name: &str, second: u64) -> Option<(usize, u64)> {
        let rows = self.catalog.part(&scope(name));
        let content = Content::Rows { scope: scope(name), whole: true, fingerprint: rows.digest() };
        summary(self.respond(cache, second, content, rows))
    }

    fn heartbeat(&self, cache: &mut Entries, second: u64) {
        self.respond(cache, second, Content::Unchanged, Store::default());
    }
}

/// The number of instances, and the age in seconds.
fn summary(cached: Option<CachedRows>) -> Option<(usize, u64)> {
    cached.map(|cached| (cached.store.sizes().instances, cached.age.as_secs()))
}

/// A cache that has fetched `web` at second 10, and watches it.
fn watching(server: &Server) -> Entries {
    let mut cache = Entries::default();
    server.fetch(&mut cache, "web", 10);
    cache.want(scope("web"), at(10));
    assert_eq!(cache.watches(at(10)).len(), 1);
    cache
}

#[test]
fn an_outdated_server_changes_neither_rows_nor_age() {
    let mut cache = watching(&Server::new(&["a", "b"], 10));
    let outdated = Server::new(&["a"], 2);
    assert_eq!(outdated.fetch(&mut cache, "web", 15), Some((2, 5)));
    outdated.heartbeat(&mut cache, 16);
    outdated.respond(&mut cache, 17, Content::UnknownToken, Store::default());
    assert_eq!(summary(cache.without_fetch(&scope("web"), false, at(18))), Some((2, 8)));
    assert_eq!(outdated.fetch(&mut cache, "other", 19), Some((0, 17)), "a new name has that server's age");
}

#[test]
fn a_removed_service_stays_removed_after_its_view_is_evicted() {
    let mut cache = Entries::default();
    let outdated = Server::new(&["a"], 5);
    let mut current = Server::new(&["a"], 10);
    apply(&mut current.catalog, Command::Deregister(Deregister::Node("a".into())));
    current.fetch(&mut cache, "web", 10);
    assert_eq!(outdated.fetch(&mut cache, "web", 11), Some((0, 1)));
    for name in 0..10 * MISSING_BUDGET.entries {
        current.fetch(&mut cache, &name.to_string(), 12);
    }
    assert!(cache.views.len() <= MISSING_BUDGET.entries);
    assert_eq!(outdated.fetch(&mut cache, "web", 13), None);
}

#[test]
fn a_heartbeat_confirms_only_watched_views_and_ages_survive_a_reboot() {
    let server = Server::new(&["a"], u64::MAX);
    let mut cache = watching(&server);
    server.fetch(&mut cache, "other", 11);
    cache.want(scope("other"), at(11));
    assert!(cache.to_save(at(11), 911_000).is_some());
    server.heartbeat(&mut cache, 100);
    cache.mark_unsaved();
    let file = cache.to_save(at(100), 1_000_000).unwrap().encode();
    let mut cache = Entries::default();
    cache.restore(&file, at(1), 1_020_000).unwrap();
    assert_eq!(["web", "other"].map(|name| summary(cache.peek(&scope(name), at(1)))), [Some((1, 20)), Some((0, 109))]);
    assert!(cache.last(&scope("other"), at(1)).is_none(), "it may have been registered since");
}

#[test]
fn after_a_write_one_heartbeat_from_a_server_that_has_it_shows_the_views_again() {
    let [home, other] = [1, 2].map(|host| ([10, 0, 0, host], 8300).into());
    let is_served = |cache: &mut Entries| cache.without_fetch(&scope("web"), false, at(11)).is_some();
    let mut cache = watching(&Server::new(&["a"], 10));
    cache.wrote(at(11));
    cache.note_current(home, at(10));
    assert!(!is_served(&mut cache));
    assert_eq!(cache.next_heartbeat(home, false, at(11)), None, "that fetch preceded the write");
    cache.note_current(home, at(11));
    assert_eq!(cache.next_heartbeat(home, false, at(11)), None, "no other view is in use");
    assert!(!is_served(&mut cache));
    assert_eq!(cache.next_heartbeat(other, false, at(11)), None, "it may lack the write");
    let request = cache.next_heartbeat(home, false, at(11)).unwrap();
    Server::new(&["a"], 11).fetch(&mut cache, "large", 11);
    assert!(!is_served(&mut cache), "the index of a fetch may precede the write");
    assert_eq!(cache.next_heartbeat(home, false, at(11)), None);
    let mut response = current_update(request, Index(2), Content::Unchanged);
    response.stamp.age = Duration::from_millis(50);
    cache.admit(response, Store::default(), at(11));
    assert!(is_served(&mut cache));
}

#[test]
fn a_fetch_that_changes_a_view_replaces_its_watch() {
    let mut cache = watching(&Server::new(&["a"], 10));
    Server::new(&["a"], 11).fetch(&mut cache, "web", 11);
    assert_eq!(cache.watches(at(11)), []);
    Server::new(&["a", "b"], 12).fetch(&mut cache, "web", 12);
    assert!(matches!(cache.watches(at(12))[..], [Request::Watch { min_index: Index(2), .. }]));
}

#[test]
fn a_new_history_replaces_the_old_one_for_good() {
    let new_cluster = History { cluster: Uuid::from_u128(2 << 100), restore: None };
    let restored = History { restore: Some(7), ..FIRST };
    for (history, nodes) in [(new_cluster, &["x"][..]), (restored, &["x", "y", "z"])] {
        let old = Server::new(&["a", "b"], 10);
        let new = Server { history, ..Server::new(nodes, 12) };
        let mut cache = watching(&old);
        new.heartbeat(&mut cache, 12);
        assert!(cache.last(&scope("web"), at(12)).is_none(), "the token may have other permissions now");
        assert_eq!(watched_views(&mut cache, at(12)), [WatchedView { scope: scope("web"), known: None }]);
        assert_eq!(new.fetch(&mut cache, "web", 13), Some((nodes.len(), 1)));
        assert_eq!(old.fetch(&mut cache, "web", 14), Some((nodes.len(), 2)));
    }
}

#[test]
fn a_lower_index_is_admitted_once_a_leader_confirms_it_much_later() {
    let mut cache = watching(&Server::new(&["a", "b"], 10));
    let rolled_back = Server::new(&["a"], u64::MAX);
    assert_eq!(rolled_back.fetch(&mut cache, "web", 20), Some((2, 10)));
    assert_eq!(rolled_back.fetch(&mut cache, "web", 41), Some((1, 0)));
}

#[test]
fn a_denial_drops_the_rows_and_an_outdated_server_does_not_bring_them_back() {
    for denial in [Content::UnknownToken, Content::Denied(scope("web"))] {
        let outdated = Server::new(&["a"], 10);
        let mut cache = watching(&outdated);
        Server::new(&["a", "b"], 11).respond(&mut cache, 11, denial, Store::default());
        assert!(cache.last(&scope("web"), at(11)).is_none());
        assert_eq!(outdated.fetch(&mut cache, "web", 12), None);
    }
}

#[test]
fn an_idle_view_is_watched_again_when_it_is_wanted() {
    let mut cache = watching(&Server::new(&["a"], 10));
    let later = at(11) + IDLE;
    cache.follow_another();
    assert_eq!(cache.watches(later), []);
    cache.want(scope("web"), later);
    assert_eq!(cache.watches(later).len(), 1);
    assert!(cache.without_fetch(&scope("web"), false, later).is_none(), "not before the server responds");
}

#[test]
fn files_of_formats_1_and_2_are_read() {
    let chunks: Vec<u8> = catalog(&["a", "b"]).part(&scope("web")).chunks().flatten().collect();
    let first = rpc::encode(&(lictor_api::acl::digest(""), 1_000_000_u64, vec![(scope("web"), &chunks)]));
    let second =
        rpc::encode(&(lictor_api::acl::digest(""), [0_u8; 3], vec![(scope("web"), 0_u64, 1_000_000_u64, &chunks)]));
    for (format, content) in [(1, first), (2, second)] {
        let file = [&b"lictorPT"[..], &[format, 0, 0, 0], &crc32c::crc32c(&content).to_le_bytes(), &content].concat();
        let mut cache = Entries::default();
        cache.restore(&file, at(20), 1_007_000).unwrap();
        assert_eq!(Server::new(&["a"], 1).fetch(&mut cache, "web", 20), Some((2, 7)), "with its index and age");
    }
}

#[test]
fn subscriptions_to_missing_services_evict_each_other() {
    let mut cache = watching(&Server::new(&["a"], 10));
    for name in 0..BUDGET.entries + 10 {
        cache.want(scope(name), at(20));
    }
    assert_eq!(summary(cache.without_fetch(&scope("web"), false, at(20))), Some((1, 10)));
}

#[test]
fn views_from_the_file_need_no_fetch_while_servers_are_unreachable() {
    let file = watching(&Server::new(&["a"], 10)).to_save(at(10), 10_000).unwrap().encode();
    let mut cache = Entries::default();
    cache.restore(&file, at(30), 30_000).unwrap();
    for offline in [true, false] {
        assert_eq!(summary(cache.without_fetch(&scope("web"), offline, at(30))), offline.then_some((1, 20)));
    }
}

fn cache_response(
    cache: &mut Entries,
    path: impl ToString,
    body: &str,
    (index, age): (u64, u64),
    second: u64,
) -> ReadKey {
    let key = ReadKey { path: path.to_string(), ..ReadKey::default() };
    let reply = answer::read_headers(Reply::json(body.to_owned()), Index(index), true, age * 1000);
    cache
        .admit_response(&key, CachedResponse::new(&reply, Permissions::default(), at(second)..=at(second), at(second)));
    key
}

#[test]
fn a_response_is_replaced_only_by_a_newer_one_and_needs_the_same_permissions() {
    let mut cache = Entries::default();
    for (version, second, expected) in [((7, 0), 10, 7), ((6, 5), 12, 7), ((8, 5), 13, 8), ((2, 0), 60, 2)] {
        let key = cache_response(&mut cache, "/", "{}", version, second);
        assert_eq!(cache.response(&key, &Permissions::default(), at(second)).unwrap().0.index(), Some(expected));
        assert!(cache.response(&key, &Permissions::nothing(), at(second)).is_none());
    }
}

#[test]
fn new_and_missing_names_leave_refreshes_for_others() {
    let mut cache = Entries::default();
    for (body, expected) in [("[1]", 128), ("[]", 0), ("[]", 128), ("[1]", 256)] {
        for name in 0..500 {
            let key = cache_response(&mut cache, format!("{body}{name}"), body, (1, 0), 10);
            cache.start_refresh(&key, at(10));
        }
        assert_eq!(cache.refreshes.take_queue().0.len(), expected);
    }
}

#[test]
fn neither_responses_nor_missing_names_evict_the_views_of_dns() {
    let mut cache = watching(&Server::new(&["a"], 10));
    let remote = |nodes| {
        Some(remote::RemoteRows {
            datacenter: "dc2".into(),
            store: Arc::new(catalog(nodes)),
            is_stale: false,
            source_age: Duration::ZERO,
            duration: Duration::ZERO,
        })
    };
    let key = |name: usize| ("dc2".to_owned(), scope(name));
    cache.admit_remote(key(0), remote(&["a"]), at(10));
    for name in 1..2 * BUDGET.entries {
        cache.admit_remote(key(name), remote(&[]), at(20));
        cache_response(&mut cache, name, "{}", (1, 0), 20);
    }
    assert!(cache.responses.len() < BUDGET.entries && cache.remote.len() <= MISSING_BUDGET.entries + 1);
    (0..100)
        .for_each(|name| drop(cache_response(&mut cache, format!("large {name}"), &"x".repeat(1 << 20), (2, 0), 30)));
    assert!(cache.responses.len() < 64);
    assert!(cache.without_fetch(&scope("web"), false, at(30)).is_some() && cache.remote(&key(0), at(30)).is_some());
    cache.switch_token("another token");
    assert!(cache.remote(&key(0), at(30)).is_none());
}

#[test]
fn rows_with_equal_indexes_have_different_digests() {
    let [blue, green] = ["blue", "green"].map(|node| catalog(&[node]).part(&scope("web")));
    assert_eq!(blue.fingerprint(), green.fingerprint());
    assert_ne!(blue.digest(), green.digest());
}

#[test]
fn only_a_view_that_is_sorted_by_distance_is_requested_again() {
    let server = Server::new(&["a", "b"], u64::MAX);
    for is_sorted in [false, true] {
        let mut cache = Entries { sorts_by_distance: is_sorted, ..watching(&server) };
        server.heartbeat(&mut cache, 16);
        assert_eq!(
            watched_views(&mut cache, at(16)).pop(),
            is_sorted.then(|| WatchedView { scope: scope("web"), known: None })
        );
    }
}

#[test]
fn the_views_of_a_lost_cluster_stay_until_new_servers_serve_the_token() {
    let history = History { cluster: Uuid::from_u128(2 << 100), restore: None };
    let rebuilt = Server { history, ..Server::new(&["x"], u64::MAX) };
    let lost = ClusterHistory::parse(&format!("lost={}", Lineage::of(FIRST.cluster)));
    for (past, stays) in [(ClusterHistory::default(), false), (lost, true)] {
        let mut cache = watching(&Server::new(&["a", "b"], 10));
        cache.set_cluster(Lineage::of(history.cluster), true, &past);
        rebuilt.respond(&mut cache, 20, Content::UnknownToken, Store::default());
        assert_eq!(summary(cache.last(&scope("web"), at(20))), stays.then_some((2, 10)));
        assert_eq!(rebuilt.fetch(&mut cache, "web", 21), Some((1, 0)));
    }
}

#[test]
fn an_unknown_token_drops_them_after_a_restore_or_an_hour() {
    for (restore, second) in [(Some(7), 21), (None, 20 + 3600)] {
        let mut cache = watching(&Server::new(&["a"], 10));
        let mut rebuilt = Server::new(&[], u64::MAX);
        rebuilt.history.cluster = Uuid::from_u128(2 << 100);
        rebuilt.respond(&mut cache, 20, Content::UnknownToken, Store::default());
        assert!(cache.last(&scope("web"), at(20)).is_some());
        rebuilt.history.restore = restore;
        rebuilt.respond(&mut cache, second, Content::UnknownToken, Store::default());
        assert!(cache.last(&scope("web"), at(second)).is_none());
    }
}

/// Caches a response for a token, and reads it twice with `?cached`.
fn read_cached(cache: &mut Entries, token: &str, path: usize, second: u64) -> ReadKey {
    let key = ReadKey { token: token.to_owned(), path: path.to_string(), ..ReadKey::default() };
    let reply = answer::read_headers(Reply::json("{}"), Index(1), true, 0);
    cache
        .admit_response(&key, CachedResponse::new(&reply, Permissions::default(), at(second)..=at(second), at(second)));
    (0..2).for_each(|_| cache.start_refresh(&key, at(second)));
    key
}

#[test]
fn the_token_that_holds_most_loses_responses_and_refreshes() {
    let mut cache = Entries::default();
    let early = Vec::from_iter((0..100).map(|path| read_cached(&mut cache, "team", path, 1)));
    (0..2 * BUDGET.entries).for_each(|path| drop(read_cached(&mut cache, "flood", path, 2)));
    assert!(early.iter().all(|key| cache.has_response(key)));
    let late = Vec::from_iter((100..400).map(|path| read_cached(&mut cache, "team", path, 3)));
    assert_eq!(late.iter().filter(|key| cache.refresh(key).is_some()).count(), 256 - early.len());
    let (started, _) = cache.refreshes.take_queue();
    let of_team = started.iter().filter(|(key, _)| key.token == "team");
    assert!(of_team.into_iter().all(|(key, _)| cache.continue_refresh(key, Refresh::Waiting, at(4))));
    let running = started.iter().filter(|(key, _)| cache.continue_refresh(key, Refresh::Waiting, at(4)));
    assert!(running.count() <= 512);
}

#[test]
fn a_flood_of_missing_names_evicts_none_that_is_followed() {
    let server = Server::new(&["a"], 10);
    let mut cache = Entries::default();
    server.fetch(&mut cache, "absent", 10);
    cache.want(scope("absent"), at(10));
    (0..2 * MISSING_BUDGET.entries).for_each(|name| _ = server.fetch(&mut cache, &name.to_string(), 11));
    assert_eq!(summary(cache.last(&scope("absent"), at(12))), Some((0, 2)));
}

#[test]
fn permissions_are_saved_for_their_token_until_it_is_unknown() {
    let server = Server::new(&["a"], 10);
    let mut cache = watching(&server);
    cache.set_permissions("", Some(Permissions::nothing()));
    let file = cache.to_save(at(10), 0).unwrap().encode_permissions().unwrap();
    let header = [&b"lictorDP"[..], &[1, 0, 0, 0]].concat();
    assert_eq!((&file[..12], &file[16..48]), (&header[..], &lictor_api::acl::digest("")[..]));
    for (token, expected) in [("", Some(&Permissions::nothing())), ("other", None)] {
        let mut cache = Entries::default();
        cache.switch_token(token);
        cache.restore_permissions(&file).unwrap();
        assert_eq!(cache.permissions(), expected);
    }
    assert_eq!(cache.restore_permissions(&file[..file.len() - 1]), Err(Malformed));
    server.respond(&mut cache, 11, Content::UnknownToken, Store::default());
    assert_eq!(cache.to_save(at(11), 0).unwrap().encode_permissions(), None);
}

#[test]
fn a_look_up_is_decided_by_the_cache_the_servers_and_down_policy() {
    use crate::servers::state::Connectivity::{NoServers, Offline, Online};
    let file = watching(&Server::new(&["a"], 10)).to_save(at(10), 10_000).unwrap().encode();
    let mut cache = Entries::default();
    cache.restore(&file, at(30), 30_000).unwrap();
    cache.fetches.running.set(&fetches::Fetch::View(scope("running")), ());
    for (name, max_age_s, connectivity, denies_unconfirmed, expected) in [
        ("web", 60, Online, false, "Fetch"),
        ("web", 60, Offline, false, "Serve"),
        ("web", 60, NoServers, false, "Serve"),
        ("web", 10, NoServers, false, "Fail"),
        ("web", 60, NoServers, true, "Fail"),
        ("other", 60, Offline, false, "FetchLast"),
        ("running", 60, Online, false, "Wait"),
        ("running", 0, Online, false, "Fetch"),
    ] {
        let validity = decision::Validity { unix_ms: 30_000, token_ttl: Duration::from_secs(30), denies_unconfirmed };
        let lookup =
            decision::Lookup { scope: &scope(name), max_age: Duration::from_secs(max_age_s), now: at(30), validity };
        let decision = format!("{:?}", cache.decide(lookup, connectivity));
        assert_eq!(decision.split('(').next(), Some(expected), "{lookup:?} {connectivity:?}");
    }
}
