//! Tests on responses of Docker 20.10 and Podman 4.3, which were recorded for these containers. The inspections lack the
//! paths and the limits of the host.
//!
//! | Name | Options |
//! |---|---|
//! | `web`, in each state | `-p 8080:80 --expose 81 -l SERVICE_NAME=web -e SERVICE_TAGS=v1 -e SERVICE_PASSWORD=hunter2`, and a health check |
//! | `ports` | `-p 8081:80 -p 10.99.0.1:8443:443 -p 5353:53/udp -p 127.0.0.1:9000:9000 --stop-signal SIGQUIT --stop-timeout 30`, in two networks |
//! | `host` | `--network host --expose 80 -l SERVICE_80_NAME=web` |

mod conversion;
mod fixture;
mod inventory;
mod mirror;
mod ownership;
mod simulation;

use super::Settings;
use super::instances::{Container, convert};
use super::objects::{Inspection, decode};

const ENGINES: [&str; 2] = ["docker", "podman"];

fn recording(engine: &str, name: &str) -> Vec<u8> {
    let corpus = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/malformed/corpus/docker_response/good");
    std::fs::read(format!("{corpus}/{engine}_{name}.json")).unwrap()
}

/// A recorded inspection with further labels, which are separated by spaces.
fn inspection(engine: &str, name: &str, labels: &str) -> Inspection {
    let mut inspection: Inspection = decode(&recording(engine, name)).unwrap();
    for (key, value) in labels.split(' ').filter_map(|label| label.split_once('=')) {
        inspection.config.labels.insert(key.to_owned(), value.to_owned());
    }
    inspection
}

fn settings() -> Settings {
    Settings { host_name: "h".into(), ..Settings::default() }
}

fn container(engine: &str, name: &str, labels: &str) -> Container {
    convert(&settings(), &inspection(engine, name, labels))
}
