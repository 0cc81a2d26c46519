use super::*;

#[tokio::test]
async fn a_failure_says_what_is_at_the_address() {
    with_rustls();
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let closed = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
    let (failing, _server) = server(vec!["HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n".to_owned()]).await;
    let tcp = |address: String| Probe::Tcp {
        address,
        tls: None,
        timeout: Duration::from_millis(300),
        expect: None,
        login: None,
    };
    let monitor = Arc::new(MonitorConfig::new(&["127.0.0.1"], String::new().into()));
    for (probe, contact) in [
        (http(format!("http://{closed}/")), Some(Contact::Closed)),
        (Probe::H2ping { address: closed.to_string(), tls: None, timeout: LIMIT }, Some(Contact::Closed)),
        (tcp(format!("redis://{}", silent.local_addr().unwrap())), Some(Contact::Silent)),
        (http(format!("http://{failing}/")).expecting("^ok"), Some(Contact::Responds)),
        (tcp("no port".to_owned()), None),
    ] {
        let outcome = Prober::new(None, None).monitor(probe, Arc::clone(&monitor)).await;
        assert!(matches!(outcome, Outcome::Failure { .. } | Outcome::Failed(_)), "{outcome:?}");
        assert_eq!(outcome.contact(), contact, "{outcome:?}");
    }
}

#[tokio::test]
async fn a_database_of_another_role_is_closed_to_its_callers() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("redis://{}?role=replica", listener.local_addr().unwrap());
    let serve = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.write_all(b"+PONG\r\n$11\r\nrole:master\r\n$17\r\ncluster_enabled:0\r\n").await.unwrap();
        stream.read_to_end(&mut Vec::new()).await.unwrap();
    };
    let monitor = Arc::new(MonitorConfig::new(&["127.0.0.1"], String::new().into()));
    let prober = Prober::new(None, None);
    let (outcome, ()) = tokio::join!(
        prober.monitor(Probe::Tcp { address, tls: None, timeout: LIMIT, expect: None, login: None }, monitor),
        serve
    );
    assert!(
        matches!(&outcome, Outcome::Failure { contact: Contact::Closed, cause } if cause.contains("not a replica")),
        "{outcome:?}"
    );
}
