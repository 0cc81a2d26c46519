//! A caller that reports the instances which fail for it, so that other callers can avoid them. It sends a few HTTP
//! requests to each instance of a service; a real program would count the results of its own. The agent's address and
//! the token are taken from `CONSUL_HTTP_ADDR` (default `127.0.0.1:8500`) and `CONSUL_HTTP_TOKEN`.
#![expect(clippy::print_stdout, reason = "a program to watch")]

use reqwest::Client;
use serde_json::{Value, json};
use std::error::Error;
use std::time::Duration;

const REQUESTS: u32 = 5;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    // reqwest leaves the choice of the cryptography provider to the program.
    #[expect(deprecated, reason = "ring has no post-quantum key exchange")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    let service = std::env::args().nth(1).ok_or("usage: report SERVICE")?;
    let agent = std::env::var("CONSUL_HTTP_ADDR").unwrap_or_else(|_| "127.0.0.1:8500".to_owned());
    let agent = format!("http://{}", agent.trim_start_matches("http://"));
    let token = std::env::var("CONSUL_HTTP_TOKEN").unwrap_or_default();
    let http = Client::builder().no_proxy().build()?;

    let lookup = http.get(format!("{agent}/v1/health/service/{service}?passing")).header("X-Consul-Token", &token);
    let response = lookup.send().await.map_err(|error| format!("no agent at {agent}: {error}"))?;
    let mut results = Vec::new();
    for instance in response.error_for_status()?.json::<Vec<Value>>().await? {
        // An instance without an address of its own has that of its node.
        let own = instance["Service"]["Address"].as_str().filter(|address| !address.is_empty());
        let address = own.or_else(|| instance["Node"]["Address"].as_str()).unwrap_or_default();
        results.push(call(&http, address, &instance["Service"]["Port"]).await);
    }

    // Healthy traffic sends nothing. A report counts for 15 s, so repeat it every 5 s while an instance fails.
    let failing = results.iter().filter(|result| result["Successes"] == 0).count();
    if failing > 0 {
        // The successes belong in it too: they show that the fault is not this caller's.
        let report = json!({"Service": service, "Instances": results});
        let request = http.put(format!("{agent}/v1/health/reports")).header("X-Consul-Token", &token);
        request.json(&report).send().await?.error_for_status()?;
    }
    println!("reported {failing} of {} instances", results.len());
    Ok(())
}

/// The results of one instance, as a report has them.
async fn call(http: &Client, address: &str, port: &Value) -> Value {
    let host = if address.contains(':') { format!("[{address}]") } else { address.to_owned() };
    let mut failures = Vec::new();
    for _ in 0..REQUESTS {
        match http.get(format!("http://{host}:{port}/")).timeout(Duration::from_secs(1)).send().await {
            Ok(response) if response.status().is_server_error() => {
                failures.push(format!("status {}", response.status()))
            }
            Ok(_) => {}
            Err(error) => {
                failures.push(if error.is_timeout() { "no response in time" } else { "no connection" }.to_owned())
            }
        }
    }
    let successes = REQUESTS as usize - failures.len();
    json!({"Address": address, "Port": port, "Successes": successes, "Failures": failures.len(), "Reason": failures.pop()})
}
