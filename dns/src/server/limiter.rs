//! Response rate limiting. The source address of a UDP query can be forged, so replies could flood a third party.

use crate::lock;
use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Mutex;

/// Maximum number of networks that are counted in one second. Further ones are treated as over their limit.
const NETWORKS_MAX: usize = 65_536;
/// Maximum ratio of a reply's size to its query's size, for a client within the rate limit.
const AMPLIFICATION: usize = 10;

/// Counts the answers to each network of clients.
#[derive(Debug, Default)]
pub(super) struct Limiter(Mutex<Window>);

#[derive(Debug, Default)]
struct Window {
    second: u32,
    answers: HashMap<IpAddr, u32>,
}

impl Limiter {
    /// Maximum size in bytes of the reply to a query of `query_size` bytes. `rate` is the number of replies a second for
    /// each network; 0 means no limit. Above the rate, a reply is no larger than its query, and a real client retries
    /// over TCP.
    pub(super) fn answer_max(&self, rate: u32, client: IpAddr, query_size: usize, now_unix: u32) -> Option<usize> {
        if rate == 0 {
            return None;
        }

        let mut window = lock(&self.0);
        if window.second != now_unix {
            window.second = now_unix;
            window.answers.clear();
        }

        let network = network(client);
        let full = window.answers.len() >= NETWORKS_MAX;
        let is_over = match window.answers.get_mut(&network) {
            Some(answers) => {
                *answers = answers.saturating_add(1);
                *answers > rate
            }
            None if full => true,
            None => {
                window.answers.insert(network, 1);
                false
            }
        };
        Some(if is_over { query_size } else { query_size * AMPLIFICATION })
    }
}

/// The client's /24, or /56 for IPv6, which is what one customer usually has.
fn network(client: IpAddr) -> IpAddr {
    match client.to_canonical() {
        IpAddr::V4(address) => Ipv4Addr::from_bits(address.to_bits() & (u32::MAX << 8)).into(),
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 72)).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_network_has_its_answers_each_second() {
        let limiter = Limiter::default();
        let ask = |client: &str, now_unix| limiter.answer_max(2, client.parse().expect("an address"), 40, now_unix);
        for (client, now_unix, max) in [
            ("10.0.0.1", 1, 400),
            ("10.0.0.2", 1, 400),
            ("::ffff:10.0.0.3", 1, 40),
            ("10.0.1.1", 1, 400),
            ("2001:db8::1", 1, 400),
            ("2001:db8:0:ff::1", 1, 400),
            ("2001:db8::1", 1, 40),
            ("2001:db8:0:100::1", 1, 400),
            ("10.0.0.1", 2, 400),
        ] {
            assert_eq!(ask(client, now_unix), Some(max), "{client} in second {now_unix}");
        }
        assert_eq!(limiter.answer_max(0, Ipv4Addr::LOCALHOST.into(), 40, 2), None);
    }

    #[test]
    fn more_networks_than_can_be_counted_have_had_their_answers() {
        let limiter = Limiter::default();
        let ask = |network: usize| {
            let client = Ipv4Addr::from_bits(u32::try_from(network).expect("few") << 8).into();
            limiter.answer_max(9, client, 40, 1)
        };
        assert!((0..NETWORKS_MAX).all(|network| ask(network) == Some(400)));
        assert_eq!((ask(NETWORKS_MAX), ask(7)), (Some(40), Some(400)));
    }
}
