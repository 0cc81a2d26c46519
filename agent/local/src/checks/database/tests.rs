use super::mysql::packet;
use super::postgres::message;
use super::*;

fn database(url: &str) -> Database {
    Database::parse(url).unwrap().unwrap()
}

/// The reason of the failure, if any, and all requests. No part of the response may decide, or send anything else.
fn run(url: &str, response: &[&[u8]]) -> (String, Vec<u8>) {
    let response = response.concat();
    let whole = database(url).exchange(&response);
    for cut in 0..response.len() {
        let part = database(url).exchange(&response[..cut]);
        assert!(part.result.is_none() && whole.requests.starts_with(&part.requests), "{url} {response:?} {cut}");
    }
    (whole.result.unwrap().err().map(|error| error.to_string()).unwrap_or_default(), whole.requests)
}

/// An empty `reason` means passing.
#[track_caller]
fn check(url: &str, response: &[&[u8]], reason: &str) {
    let (found, _) = run(url, response);
    assert!(found.contains(reason) && found.is_empty() == reason.is_empty(), "{found}");
}

#[test]
fn urls_have_defaults_and_no_secrets() {
    assert_eq!(database("postgres://app@[::1]/shop").address, "[::1]:5432");
    assert_eq!(database("REDIS://cache:7").address, "cache:7");
    assert_eq!(database("mariadb://db/shop").address, "db:3306");
    assert_eq!(Database::parse("unix:///run/a"), Ok(None));
    assert!(!format!("{:?}", database("redis://:hunter2@cache")).contains("hunter2"));
    for (url, error) in [
        ("postgres://", InvalidProtocol::Url),
        ("postgres://db:99999", InvalidProtocol::Url),
        ("postgres://a%00b@db", InvalidProtocol::Url),
        ("postgres://@db", InvalidProtocol::Url),
        ("redis://app:12/34@cache", InvalidProtocol::Url),
        ("postgres://db?sslmode=require", InvalidProtocol::Parameter),
        ("mysql://db?role=primary", InvalidProtocol::Parameter),
        ("mysql://app:secret@db", InvalidProtocol::Password),
    ] {
        assert_eq!(Database::parse(url), Err(error), "{url}");
    }
}

#[test]
fn postgres_passes_unless_it_refuses_everyone() {
    let url = "postgres://db";
    let error = |code, text| message(b'E', format!("C{code}\0M{text}\0\0").as_bytes());
    let ready = message(b'Z', b"I");
    let session = [message(b'R', &[0; 4]), message(b'S', b"a\0b\0"), ready.clone()].concat();
    let password = message(b'R', &[0, 0, 0, 10]);
    check(url, &[&password], "");
    check(url, &[&error("28000", "no entry")], "");
    check(url, &[&error("08P01", "SSL required")], "");
    check(url, &[&error("08P01", "no more connections allowed")], "no more connections");
    check(url, &[&error("57P03", "starting up")], "57P03");
    check(url, &[&session, &error("08P01", "server login has been failing")], "login has been failing");
    check(url, &[b"RFB 0"], "not PostgreSQL's");
    check(url, &[b"R\0\0\0\0"], "not PostgreSQL's");
    let (reason, requests) = run(url, &[&session, &message(b'I', b""), &ready]);
    assert!(reason.is_empty() && requests.ends_with(&message(b'X', b"")));

    let in_recovery = message(b'D', b"\0\x01\0\0\0\x01t");
    check("postgres://db?role=replica", &[&session, &in_recovery, &ready], "");
    check("postgres://db?role=primary", &[&session, &in_recovery, &ready], "is a replica, not a primary");
    check("postgres://db?role=primary", &[&password], "asks for a password");
    check("postgres://db?role=primary", &[&error("28000", "no entry")], "role is unknown");
}

#[test]
fn redis_fails_without_its_master_or_its_cluster() {
    let url = "redis://cache";
    let text = |lines: &str| format!("${}\r\n{lines}\r\n", lines.len()).into_bytes();
    let pong = b"+PONG\r\n";
    let master = text("role:master\r\n");
    let alone = text("cluster_enabled:0");
    check(url, &[b"-NOAUTH no\r\n"], "");
    check(url, &[b"-LOADING\r\n"], "LOADING");
    check(url, &[b"-NOPERM\r\n", b"-NOPERM\r\n"], "");
    check(url, &[pong, &master, &alone], "");
    check(url, &[pong, b"-ERR unknown command 'INFO'\r\n"], "");
    check(url, &[pong, b"-BUSY running a script\r\n"], "refuses INFO");
    check(url, &[pong, &master, b"-NEW\r\n"], "refuses INFO");
    check(url, &[pong, &master, &text("cluster_enabled:1"), b"-NEW\r\n"], "refuses CLUSTER INFO");
    let orphan =
        |since| text(&format!("role:slave\r\nmaster_link_status:down\r\nmaster_link_down_since_seconds:{since}"));
    check(url, &[pong, &orphan(-1)], "without a link");
    check(url, &[pong, &orphan(10), &alone], "");
    check("redis://cache?role=replica", &[pong, &orphan(10)], "without a link");
    check("redis://cache?role=primary", &[pong, &orphan(10)], "not a primary");
    check("redis://cache?role=primary", &[b"-MASTERDOWN no link\r\n"], "not a primary");
    let guarded = |replicas| text(&format!("role:master\r\nmin_slaves_good_slaves:{replicas}\r\n"));
    check(url, &[pong, &guarded(0), &alone], "");
    check("redis://cache?role=primary", &[pong, &guarded(1), &alone], "");
    check("redis://cache?role=primary", &[pong, &guarded(0)], "refuses writes");
    check("redis://:secret@cache", &[b"-ERR max number of clients reached\r\n"], "max number of clients");
    for (cluster, outcome) in [(&alone, Outcome::Primary), (&text("cluster_enabled:1"), Outcome::Connected)] {
        let primary = database("redis://cache?role=primary");
        assert_eq!(primary.success(&primary.exchange(&[&pong[..], &master, cluster].concat())), outcome);
    }
    check(url, &[pong, &master, &text("cluster_enabled:1"), &text("cluster_state:fail")], "CLUSTERDOWN");
    check("redis://cache?role=replica", &[pong, &master, &alone], "is a primary, not a replica");
    check("redis://cache?role=primary", &[b"-NOAUTH no\r\n"], "asks for a password");
    assert_eq!(database(url).exchange(b"+PONG\r\n-NOPERM\r\n").denial.unwrap(), "the command INFO");
    assert!(database(url).exchange(pong).passes_if_closed);
    assert!(!database("redis://cache?role=primary").exchange(pong).passes_if_closed);

    let (reason, requests) = run("redis://app:s%40cret@cache", &[b"-ERR unknown command AUTH s@cret\r\n"]);
    assert_eq!(requests, b"*3\r\n$4\r\nAUTH\r\n$3\r\napp\r\n$6\r\ns@cret\r\n");
    assert_eq!(reason, "Redis refuses the login with \"ERR\"");
}

#[test]
fn a_login_is_sent_only_to_its_own_server() {
    for (url, is_used) in [("redis://CACHE:6379", true), ("redis://cache:1", false), ("mysql://cache:6379", false)] {
        let mut target = database(url);
        target.use_login(&database("redis://:secret@cache"));
        assert_eq!(target.has_password(), is_used, "{url}");
    }
}

#[test]
fn mysql_completes_its_handshake() {
    let url = "mysql://db";
    let greeting = packet(0, b"\x0a8.4.0\0");
    check(url, &[&packet(0, b"\xff\x10\x04Too many connections")], "Too many connections");
    check(url, &[b"SSH-"], "not MySQL's");
    let login = packet(2, b"\0");
    check(url, &[&greeting, &login, &packet(1, b"\xff\x17\x04#08S01WSREP has not yet prepared")], "refuses queries");
    check(url, &[&greeting, &login, &packet(1, b"\xff\x1c\x07#HY000You must SET PASSWORD")], "");
    let (reason, requests) = run(url, &[&greeting, &login, &packet(1, b"\0")]);
    assert!(reason.is_empty() && requests.ends_with(&packet(0, &[1])));
    let (reason, requests) = run(url, &[&greeting, &packet(2, b"\xfesha2\0"), &packet(4, b"\xff\x15\x04#28000no")]);
    assert!(reason.is_empty() && requests.ends_with(&packet(3, &[])));
    let switch = [greeting, packet(2, b"\xfeclient_ed25519\0")].concat();
    assert!(database(url).exchange(&switch).requests.ends_with(&packet(3, &[0; 64])));
}

#[test]
fn mysql_passes_only_for_errors_of_its_own_login() {
    let url = "mysql://db";
    let greeting = packet(0, b"\x0a9.6.0\0");
    let session = [greeting.clone(), packet(2, b"\0")].concat();
    let error = |code: u16| packet(2, &[&[0xff][..], &code.to_le_bytes(), b"#HY000no"].concat());

    for (before, login) in [(&Vec::new(), Login::Unsent), (&greeting, Login::Denied), (&session, Login::Accepted)] {
        for code in [1040, 3032, 6400, 9001, 65_000] {
            check(url, &[before, &error(code)], &format!("error {code}"));
        }
        for code in [1045, 1130, 3159, 3955] {
            check(url, &[before, &error(code)], "");
            assert_eq!(database(url).exchange(&[before.clone(), error(code)].concat()).login, login);
        }
    }
}
