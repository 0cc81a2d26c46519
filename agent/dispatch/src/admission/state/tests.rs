use super::gate::REQUESTER_MAX;
use super::*;
use futures_util::FutureExt as _;
use futures_util::future::LocalBoxFuture;
use std::cell::Cell;

const SECOND: Duration = Duration::from_secs(1);

/// A gate with room for one request in each round, which is used up.
struct Fixture {
    admission: Admission,
    now: Cell<Instant>,
}

type Request<'a> = (&'static str, LocalBoxFuture<'a, bool>);

impl Fixture {
    fn new() -> Self {
        let admission = Admission::default();
        admission.starts.begin_round(1);
        assert!(admission.starts.try_enter(Class::Read, 2));
        Self { admission, now: Cell::new(Instant(0)) }
    }

    /// Queues a request. The first letter of its name is its requester.
    fn request(&self, class: Class, name: &'static str) -> Request<'_> {
        let requester = Requester { agent: Some(name[..1].into()), ..Requester::default() };
        let deadline = self.now.get() + SECOND * 60;
        let mut future = self.admission.starts.enter(class, 1, requester, deadline, || self.now.get()).boxed_local();
        assert_eq!((&mut future).now_or_never(), None);
        (name, future)
    }

    /// Runs so many rounds, and names the requests that they admit.
    fn serve(&self, requests: &mut Vec<Request<'_>>, rounds: usize) -> Vec<&'static str> {
        let round = |_| {
            self.admission.starts.begin_round(1);
            let admitted = requests.iter_mut().position(|(_, future)| future.now_or_never() == Some(true));
            requests.remove(admitted.expect("a round admits one")).0
        };
        (0..rounds).map(round).collect()
    }

    fn pass(&self, span: Duration) {
        self.now.set(self.now.get() + span);
        self.admission.starts.sweep(self.now.get());
    }
}

#[test]
fn classes_are_served_by_their_shares_and_none_starves() {
    let fixture = Fixture::new();
    let classes = Class::ALL.into_iter().rev().flat_map(|class| [class; 100]);
    let mut requests = classes.map(|class| fixture.request(class, class.name())).collect();
    let served = fixture.serve(&mut requests, 89);
    assert_eq!(Class::ALL.map(|class| served.iter().filter(|name| **name == class.name()).count()), [64, 16, 4, 4, 1]);
}

#[test]
fn a_late_class_has_saved_up_no_turns() {
    let fixture = Fixture::new();
    let mut requests = (0..50).map(|_| fixture.request(Class::Read, "read")).collect();
    fixture.serve(&mut requests, 40);
    requests.extend((0..9).map(|_| fixture.request(Class::Write, "write")));
    assert_eq!(fixture.serve(&mut requests, 4), ["write", "read", "write", "read"]);
}

#[test]
fn requesters_take_turns() {
    let fixture = Fixture::new();
    let mut requests = ["a1", "a2", "a3", "b1", "c1", "b2"].map(|name| fixture.request(Class::Read, name)).into();
    assert_eq!(fixture.serve(&mut requests, 6), ["a1", "b1", "c1", "a2", "b2", "a3"]);
}

#[test]
fn the_newest_go_first_while_callers_give_up() {
    let fixture = Fixture::new();
    let mut requests = Vec::from(["a1", "a2", "a3", "a4", "a5"].map(|name| fixture.request(Class::Read, name)));
    drop(requests.remove(0));
    fixture.pass(SECOND / 10);
    requests.push(fixture.request(Class::Read, "b1"));
    assert_eq!(fixture.serve(&mut requests, 2), ["b1", "a5"]);
    fixture.pass(SECOND);
    assert_eq!(fixture.serve(&mut requests, 3), ["a2", "a3", "a4"]);
    let [delays, refused, abandoned] = fixture.admission.take_samples()[Class::Read as usize].into_array();
    assert_eq!((delays.count, delays.max, refused.count, abandoned.count), (6, 1100.0, 0, 1));
}

#[test]
fn a_request_is_refused_after_the_wait_of_its_class_and_the_server_names_a_delay() {
    let fixture = Fixture::new();
    let (_, mut sync) = fixture.request(Class::Background, "a");
    let (_, mut read) = fixture.request(Class::Read, "a");
    let retry_after = || fixture.admission.retry_after(fixture.now.get());
    assert_eq!(retry_after(), None);
    fixture.pass(SECOND);
    assert_eq!(((&mut sync).now_or_never(), (&mut read).now_or_never()), (Some(false), None));
    assert_eq!(retry_after(), Some(SECOND));
    fixture.pass(SECOND * 9);
    assert_eq!((retry_after(), read.now_or_never(), retry_after()), (None, Some(false), Some(SECOND * 10)));
    assert!(!fixture.admission.starts.is_waited_for());
}

#[test]
fn one_requester_cannot_fill_a_queue() {
    let fixture = Fixture::new();
    let _waiting: Vec<_> = (0..REQUESTER_MAX).map(|_| fixture.request(Class::Read, "a")).collect();
    let requester = Requester { agent: Some("a".into()), ..Requester::default() };
    let excess = fixture.admission.starts.enter(Class::Read, 1, requester, Instant(9), || Instant(0));
    assert_eq!(excess.now_or_never(), Some(false));
    let _other = fixture.request(Class::Read, "b");
}

#[test]
fn a_change_of_health_passes_a_full_log_up_to_its_reserve() {
    let log = Admission::default().log;
    assert!(log.try_enter(Class::Write, LOG_BYTES_MAX) && !log.try_enter(Class::Write, 1));
    assert!(log.try_enter(Class::Health, LOG_BYTES_MAX) && !log.try_enter(Class::Health, 1));
}

#[test]
fn a_write_counts_after_its_caller_has_gone_until_a_later_one_ends_or_it_is_old() {
    let log = Admission::default().log;
    let abandon = |begun| {
        assert!(log.try_enter(Class::Write, LOG_BYTES_MAX));
        assert_eq!(log.permit(LOG_BYTES_MAX, begun).cover(std::future::pending::<()>()).now_or_never(), None);
    };
    let finish = |begun| {
        assert!(log.try_enter(Class::Health, 1));
        log.permit(1, begun).cover(async {}).now_or_never();
    };
    abandon(Instant(5));
    finish(Instant(4));
    assert!(log.is_half_used());
    finish(Instant(6));
    abandon(Instant(7));
    log.sweep(Instant(8));
    assert!(log.is_half_used());
    log.sweep(Instant(7) + SECOND);
    assert!(!log.is_half_used());
}

#[test]
fn a_lasting_overload_names_those_who_cause_it() {
    let fixture = Fixture::new();
    let detail = || fixture.admission.condition(fixture.now.get()).map(|condition| condition.detail);
    for second in 0..6 {
        assert_eq!(detail(), None, "{second} s are a burst");
        let names = ["a"; 20].into_iter().chain(["b"; 5]).chain(["c"]);
        let mut requests = names.map(|name| fixture.request(Class::Read, name)).collect();
        fixture.pass(SECOND);
        fixture.serve(&mut requests, 26);
    }
    assert_eq!(detail().unwrap(), "requests wait too long (read); most come from agent a; agent b");
    fixture.pass(SECOND * 4);
    assert_eq!(detail(), None);
}
