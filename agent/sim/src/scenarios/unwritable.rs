//! A production cluster whose leader stays, but cannot write.

use crate::production::Token;
use crate::scenarios::read::{CLIENT, cluster};
use crate::{MS, SECOND, World, dns};
use serde_json::json;

impl World {
    fn ports(&mut self, node: usize) -> Vec<u16> {
        let found = self.finish(node, |host| dns::look_up(host, "app"));
        found.unwrap().into_iter().map(|(_, port)| port).collect()
    }

    fn deploy(&mut self, node: usize, port: u16) {
        let body =
            json!({"Name": "app", "ID": port.to_string(), "Port": port, "Check": {"TTL": "1h", "Status": "passing"}});
        assert_eq!(self.put_with(Token::of_service("app"), node, "/v1/agent/service/register", &body.to_string()), 200);
    }
}

#[test]
fn an_agents_dns_follows_its_deploy_before_the_catalog_does() {
    for seed in 0..2 {
        for (withdrawal, expected) in [
            ("service/deregister/1", &[2][..]),
            ("check/fail/service:1", &[2]),
            ("drain/service/1", &[2]),
            ("maintenance?enable=true", &[]),
        ] {
            let mut world = cluster(seed);
            let node = if seed.is_multiple_of(2) { CLIENT } else { world.leader().unwrap() };
            world.deploy(node, 1);
            assert_eq!(world.ports(node), [1]);
            world.run(5 * SECOND);
            (0..3).for_each(|server| world.nodes[server].disk.slow_down(20 * SECOND));
            world.deploy(node, 2);
            world.put_with(Token::Management, node, &format!("/v1/agent/{withdrawal}"), "");
            assert_eq!(world.ports(CLIENT + 1), [1]);
            (0..3).for_each(|server| world.nodes[server].disk.slow_down(0));
            for _ in 0..300 {
                assert_eq!(world.ports(node), expected, "{withdrawal} at {} ms", world.now / MS);
                world.run(100 * MS);
            }
            assert_eq!(world.ports(CLIENT + 1), expected);
        }
    }
}
