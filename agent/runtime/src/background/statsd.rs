//! Sends the agent's metrics to statsd, statsite and DogStatsD each second.
//! Durations are aggregated where they are measured. A timer is therefore sent as its minimum, its maximum, and the mean
//! of the other values with a matching sample rate. The receiver sees the right number, sum and extremes.

use crate::handle::Handle;
use crate::net::dial;
use crate::net::lookup::lookup_address;
use crate::os::clock;
use crate::os::unix_socket::UnixDatagram;
use crate::telemetry::meter::CONDITION_GAUGE;
use lictor_base::metrics::{Report, Row, Sample, Telemetry};
use lictor_config::dial::unix_path;
use std::fmt::Write as _;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpStream, UdpSocket};

/// How often metrics are sent.
const PERIOD: Duration = Duration::from_secs(1);
/// Maximum size of a packet: what fits into an Ethernet frame.
const PACKET_MAX: usize = 1400;
/// Maximum time for a connection or a write.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Least time between two warnings.
const WARNING_INTERVAL: Duration = Duration::from_secs(600);

/// A receiver of metrics.
enum Sink {
    Datagram { address: String, socket: Option<Socket>, tags: Option<Vec<String>> },
    Tcp { address: String, stream: Option<TcpStream> },
}

impl Sink {
    fn all(telemetry: &Telemetry) -> Vec<Self> {
        let udp = |address: &String, tags| Self::Datagram { address: address.clone(), socket: None, tags };
        let statsd = telemetry.statsd.iter().map(|address| udp(address, None));
        let dogstatsd = telemetry.dogstatsd.iter().map(|address| udp(address, Some(telemetry.dogstatsd_tags.clone())));
        let statsite = telemetry.statsite.iter().map(|address| Self::Tcp { address: address.clone(), stream: None });
        statsd.chain(dogstatsd).chain(statsite).collect()
    }

    async fn send(&mut self, report: &Report, telemetry: &Telemetry) -> io::Result<()> {
        match self {
            Self::Datagram { address, socket, tags } => {
                let lines = lines(report, telemetry, tags.as_deref());
                let open = match socket.take() {
                    Some(open) => open,
                    None => Socket::connect(address).await?,
                };
                for packet in packets(&lines) {
                    open.send(packet.as_bytes()).await?;
                }
                *socket = Some(open);
            }
            Self::Tcp { address, stream } => {
                let mut open = match stream.take() {
                    Some(open) => open,
                    None => dial::any(&lookup_address(address, Duration::MAX).await?).await?,
                };
                open.write_all((lines(report, telemetry, None).join("\n") + "\n").as_bytes()).await?;
                *stream = Some(open);
            }
        }
        Ok(())
    }

    fn address(&self) -> &str {
        match self {
            Self::Datagram { address, .. } | Self::Tcp { address, .. } => address,
        }
    }
}

enum Socket {
    Udp(UdpSocket),
    Unix(UnixDatagram),
}

impl Socket {
    async fn connect(address: &str) -> io::Result<Self> {
        if let Some(path) = unix_path(address) {
            let socket = UnixDatagram::unbound()?;
            socket.connect(path)?;
            return Ok(Self::Unix(socket));
        }
        let address = address.strip_prefix("udp://").unwrap_or(address);
        // IPv4 first, as Go resolves UDP addresses.
        let found = lookup_address(address, Duration::MAX).await?.into_iter().min_by_key(std::net::SocketAddr::is_ipv6);
        let to = found.ok_or_else(|| io::Error::other("its name has no address"))?;
        UdpSocket::from_std(dial::udp(to)?).map(Self::Udp)
    }

    async fn send(&self, packet: &[u8]) -> io::Result<usize> {
        match self {
            Self::Udp(socket) => socket.send(packet).await,
            Self::Unix(socket) => socket.send(packet).await,
        }
    }
}

/// Sends metrics until the task is dropped; returns at once if no receiver is configured.
pub(crate) async fn run(handle: Arc<Handle>) {
    let mut sinks = Sink::all(&handle.telemetry.load());
    let mut last_warning = None;
    let mut conditions = Vec::new();
    while !sinks.is_empty() {
        tokio::time::sleep(PERIOD).await;
        let measured = Arc::clone(&handle);
        let telemetry = handle.telemetry.load_full();
        let report = move || measured.survey(|context| measured.meter.unsent(context));
        // Use a blocking thread: computing the gauges of a large catalog is slow.
        let Ok(mut report) = tokio::task::spawn_blocking(report).await else { return };
        reset_ended_conditions(&mut report, &mut conditions);

        for sink in &mut sinks {
            let sent = tokio::time::timeout(TIMEOUT, sink.send(&report, &telemetry)).await;
            if let Err(error) = sent.unwrap_or_else(|_late| Err(io::ErrorKind::TimedOut.into())) {
                // Limit the warnings by time: if a UDP receiver is down, only about every second send fails.
                if last_warning.is_none_or(|last_warning| clock::now().since(last_warning) >= WARNING_INTERVAL) {
                    last_warning = Some(clock::now());
                    tracing::warn!("metrics cannot be sent to {}; retrying: {error}", sink.address());
                }
            }
        }
    }
}

/// Adds a gauge of 0 for each condition in `previous` that has ended, since statsd repeats a gauge's last value. Other
/// gauges disappear only when their value is unknown, where 0 would be wrong.
fn reset_ended_conditions(report: &mut Report, previous: &mut Vec<Row<f64>>) {
    let active = Vec::from_iter(report.gauges.iter().filter(|row| row.name == CONDITION_GAUGE).cloned());
    let ended = previous.drain(..).filter(|row| !active.contains(row));
    report.gauges.extend(ended.map(|row| Row { value: 0.0, ..row }));
    *previous = active;
}

/// The metrics in statsd's format. With `tags`, labels are tags as DogStatsD reads them, else parts of the name.
fn lines(report: &Report, telemetry: &Telemetry, tags: Option<&[String]>) -> Vec<String> {
    let mut lines = Vec::new();
    for row in &report.gauges {
        lines.extend(telemetry.gauge(row.name).map(|name| line(&name, row, tags, &format!("{}|g", row.value))));
    }
    for row in report.counters.iter().filter(|row| row.value.count > 0) {
        lines.extend(telemetry.event(row.name).map(|name| line(&name, row, tags, &format!("{}|c", row.value.sum))));
    }
    for row in report.samples.iter().filter(|row| row.value.count > 0) {
        let Some(name) = telemetry.event(row.name) else { continue };
        lines.extend(durations(&row.value).into_iter().map(|value| line(&name, row, tags, &value)));
    }
    lines
}

/// A timer as statsd values: its minimum, its maximum, and the mean of the other samples with a sample rate.
fn durations(sample: &Sample) -> Vec<String> {
    let Sample { count, sum, min, max, .. } = *sample;
    let mut values = vec![format!("{min}|ms")];
    if count > 1 {
        values.push(format!("{max}|ms"));
    }
    if count > 2 {
        let others = (count - 2) as f64;
        values.push(format!("{}|ms|@{}", (sum - min - max).max(0.0) / others, 1.0 / others));
    }
    values
}

fn line<T>(name: &str, row: &Row<T>, tags: Option<&[String]>, value: &str) -> String {
    let sanitize = |text: &str| text.replace([':', '|', '@', ' ', '\n', ','], "_");
    let mut line = sanitize(name);
    let Some(configured_tags) = tags else {
        for (_, label) in row.labels.iter().filter(|(_, label)| !label.is_empty()) {
            let _ = write!(line, ".{}", sanitize(label));
        }
        return format!("{line}:{value}");
    };
    let labels = row.labels.iter().map(|(label, value)| format!("{label}:{}", sanitize(value)));
    let tags: Vec<String> = labels.chain(configured_tags.iter().cloned()).collect();
    if tags.is_empty() { format!("{line}:{value}") } else { format!("{line}:{value}|#{}", tags.join(",")) }
}

/// The lines, as many in a packet as fit.
fn packets(lines: &[String]) -> Vec<String> {
    let mut packets: Vec<String> = Vec::new();
    for line in lines {
        match packets.last_mut().filter(|packet| packet.len() + 1 + line.len() <= PACKET_MAX) {
            Some(packet) => packet.extend(["\n", line]),
            None => packets.push(line.clone()),
        }
    }
    packets
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::telemetry::meter::Metric;
    use crate::test_facts;
    use lictor_core::view::LocalView;

    #[test]
    fn labels_are_parts_of_the_name_or_tags() {
        let sample = Sample { count: 4, sum: 16.0, squares: 72.0, min: 2.0, max: 6.0 };
        let report = Report {
            gauges: vec![Row::new("members.servers", 3.0).with("datacenter", "dc1")],
            counters: vec![Row::new("raft.apply", Sample::ones(7)), Row::new("raft.none", Sample::default())],
            samples: vec![Row::new("api.http", sample).with("method", "GET").with("path", "v1.kv._")],
            ..Report::default()
        };
        let telemetry = Telemetry::default();
        assert_eq!(
            lines(&report, &telemetry, None),
            [
                "consul.members.servers.dc1:3|g",
                "consul.raft.apply:7|c",
                "consul.api.http.GET.v1.kv._:2|ms",
                "consul.api.http.GET.v1.kv._:6|ms",
                "consul.api.http.GET.v1.kv._:4|ms|@0.5",
            ]
        );
        let tagged = lines(&report, &telemetry, Some(&["env:test".to_owned()]));
        assert_eq!(
            tagged[..2],
            ["consul.members.servers:3|g|#datacenter:dc1,env:test", "consul.raft.apply:7|c|#env:test"]
        );
    }

    #[test]
    fn an_ended_condition_is_reset_once() {
        let condition = |name, value| Row::new(CONDITION_GAUGE, value).with("condition", name);
        let mut previous = Vec::new();
        let mut sent = |gauges| {
            let mut report = Report { gauges, ..Report::default() };
            reset_ended_conditions(&mut report, &mut previous);
            report.gauges
        };

        sent(vec![condition("a", 1.0), condition("b", 1.0), Row::new("autopilot.healthy", 1.0)]);
        assert_eq!(sent(vec![condition("b", 1.0)]), [condition("b", 1.0), condition("a", 0.0)]);
        assert_eq!(sent(vec![condition("b", 1.0)]), [condition("b", 1.0)]);
    }

    #[tokio::test]
    async fn metrics_arrive_once_over_udp_and_tcp() {
        let statsd = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
        let statsite = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let mut facts = test_facts();
        facts.config.telemetry.statsd = Some(statsd.local_addr().expect("bound").to_string());
        facts.config.telemetry.statsite = Some(statsite.local_addr().expect("bound").to_string());
        let handle = Arc::new(Handle::new(Arc::new(facts), Arc::new(LocalView::default())));
        handle.meter.count_each(Metric::RaftApply, 3);
        let task = tokio::spawn(run(Arc::clone(&handle)));
        let (stream, _) = statsite.accept().await.expect("a connection");
        let mut over_tcp = tokio::io::AsyncBufReadExt::lines(tokio::io::BufReader::new(stream));
        let mut packet = vec![0; 2000];
        let mut sent = String::new();
        while !sent.contains("consul.raft.apply:") {
            let length = statsd.recv(&mut packet).await.expect("a packet");
            sent += std::str::from_utf8(&packet[..length]).expect("text");
        }
        assert!(sent.contains("consul.raft.apply:3|c"), "{sent}");
        while over_tcp.next_line().await.expect("a line").expect("a line") != "consul.raft.apply:3|c" {}
        task.abort();
    }
}
