//! The ports of sidecars and of exposed checks.

use super::*;
use crate::checks::Probe;
use lictor_catalog::mesh::Proxy;

fn web(checks: &[&str]) -> Change {
    let check = |id| json!({"CheckID": id, "HTTP": format!("http://localhost:80/{id}"), "Interval": "1s"});
    service(&json!({"Name": "web", "Checks": checks.iter().map(check).collect::<Value>()}))
}

fn proxy(destination: &str, expose: &Value) -> Change {
    let proxy = json!({"DestinationServiceName": destination, "DestinationServiceID": "web", "Expose": expose});
    service(&json!({"Name": "p", "Kind": "connect-proxy", "Address": "10.0.0.2", "Port": 1, "Proxy": proxy}))
}

impl Bench {
    /// The listeners that the proxy is shown.
    fn listeners(&mut self) -> Vec<(String, u16)> {
        let proxy = Proxy::of(&self.local.view().0[&ServiceId::from("p")]).unwrap();
        proxy.exposed_checks.unwrap_or_default().paths.into_iter().map(|one| (one.path, one.listener_port)).collect()
    }

    /// The URL of the only check's next run, and its `ExposedPort`.
    fn next_run(&mut self) -> (String, u16) {
        // Ends the run that is under way, whichever it is.
        for run in 1..10 {
            self.local.outcome(self.now, Run(run), &Outcome::Stopped, &mut self.effects);
        }
        self.now = self.now + SECOND;
        self.local.timer(self.now, &mut self.effects);
        let url = std::mem::take(&mut self.effects).into_iter().find_map(|effect| match effect {
            Effect::Start { probe: Probe::Http { url, .. }, .. } => Some(url),
            _ => None,
        });
        (url.unwrap(), self.local.view().1.values().next().unwrap().exposed_port)
    }
}

#[test]
fn a_check_goes_through_the_proxy_while_that_exposes_checks() {
    let mut bench = Bench::new();
    let on = json!({"Checks": true});
    let direct = ("http://localhost:80/a".to_owned(), 0);
    let exposed = ("http://10.0.0.2:21500/a".to_owned(), 21500);
    let inherit = |is_enabled| Change::InheritExposedChecks { proxy: "p".into(), is_enabled };
    for (change, expected) in [
        (web(&["a"]), &direct),
        (proxy("other", &on), &direct),
        (proxy("web", &on), &exposed),
        (web(&["a"]), &exposed),
        (proxy("web", &json!({})), &direct),
        (inherit(true), &exposed),
        (Change::DeregisterService("p".into()), &direct),
        (proxy("web", &json!({})), &direct),
    ] {
        bench.apply(change.clone()).unwrap();
        assert_eq!(&bench.next_run(), expected, "{change:?}");
    }
}

#[test]
fn a_proxy_is_not_shown_listeners_that_its_registration_claims() {
    let mut bench = Bench::new();
    let paths = json!({"Paths": [{"Path": "/admin", "ListenerPort": 9}]});
    bench.apply(web(&["a"])).unwrap();
    for (exposes, expected) in [(false, vec![]), (true, vec![("/a".to_owned(), 21500)])] {
        let proxy = json!({
            "DestinationServiceName": "web", "DestinationServiceID": "web",
            "Expose": {"Checks": exposes}, "ExposedChecks": paths,
        });
        bench.apply(service(&json!({"Name": "p", "Kind": "connect-proxy", "Port": 1, "Proxy": proxy}))).unwrap();
        assert_eq!(bench.listeners(), expected);
    }
}

#[test]
fn exposed_checks_get_free_ports_and_keep_them_over_a_restart() {
    let mut bench = Bench::new();
    bench.local.ports.ranges.checks = 100..=102;
    bench.apply(proxy("web", &json!({"Paths": [{"ListenerPort": 100}]}))).unwrap();
    bench.apply(Change::InheritExposedChecks { proxy: "p".into(), is_enabled: true }).unwrap();
    for check in ["c", "b", "d", "d"] {
        bench.apply(web(&[check])).unwrap();
    }
    let listeners = [("/b".to_owned(), 102), ("/c".to_owned(), 101)];
    assert_eq!(bench.listeners(), listeners);
    assert_eq!(bench.warnings.iter().filter(|text| text.contains("ports.expose_max_port")).count(), 1);
    let mut bench = bench.restart(SECOND, bench.options(), Vec::new());
    assert_eq!(bench.listeners(), listeners);
    bench.apply(Change::DeregisterCheck("c".into())).unwrap();
    assert_eq!(bench.listeners(), [("/b".to_owned(), 102), ("/d".to_owned(), 101)]);
    bench.apply(Change::DeregisterService("p".into())).unwrap();
    assert!(!bench.disk.contains_key("ports/assigned"));
}

#[test]
fn sidecars_in_files_keep_their_ports_over_a_restart() {
    let start = |last: &Bench, names: &[&str]| {
        let definitions = names.iter().flat_map(|name| {
            let body = json!({"Name": name, "Port": 80, "Connect": {"SidecarService": {}}});
            let spec = ServiceSpec::parse(&body).unwrap();
            [spec.sidecar(&body).unwrap().unwrap(), spec]
        });
        let mut bench = last.restart(SECOND, last.options(), definitions.collect());
        let services = bench.local.view().0;
        let ports = names.iter().map(|name| services[&*format!("{name}-sidecar-proxy")].port).collect::<Vec<_>>();
        (bench, ports)
    };
    let (bench, ports) = start(&Bench::new(), &["b", "c"]);
    assert_eq!(ports, [21000, 21001]);
    let (bench, ports) = start(&bench, &["a", "c", "b"]);
    assert_eq!(ports, [21002, 21001, 21000]);
    assert_eq!(start(&bench, &["a"]).1, [21002]);
}
