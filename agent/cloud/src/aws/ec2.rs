//! Running EC2 instances with a tag.

use super::{Service, Tag};
use crate::Error;
use crate::api::{Api, Page, pages};
use serde::Deserialize;

pub(super) const API: Api = Api { name: "EC2", permissions: "ec2:DescribeInstances", error_code };

fn error_code(body: &[u8]) -> Option<String> {
    Some(std::str::from_utf8(body).ok()?.split_once("<Code>")?.1.split_once('<')?.0.to_owned())
}

/// A list, as EC2 writes it in XML.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Set<T: Default> {
    item: Vec<T>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Response {
    reservation_set: Set<Reservation>,
    next_token: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Reservation {
    instances_set: Set<Instance>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Instance {
    private_ip_address: String,
    /// The public IPv4 address.
    ip_address: String,
    network_interface_set: Set<Interface>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Interface {
    ipv6_addresses_set: Set<Ipv6>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Ipv6 {
    ipv6_address: String,
}

impl Instance {
    fn addresses(self, address_type: Option<&str>) -> Vec<String> {
        match address_type {
            Some("public_v4") => vec![self.ip_address],
            Some("public_v6") => {
                let interfaces = self.network_interface_set.item.into_iter();
                interfaces.flat_map(|interface| interface.ipv6_addresses_set.item).map(|ip| ip.ipv6_address).collect()
            }
            _ => vec![self.private_ip_address],
        }
    }
}

pub(super) async fn addresses(ec2: &Service, tag: Tag<'_>, address_type: Option<&str>) -> Result<Vec<String>, Error> {
    pages(|token| async move {
        let form = form_urlencoded::Serializer::new(String::new())
            .extend_pairs([("Action", "DescribeInstances"), ("Version", "2016-11-15"), ("MaxResults", "500")])
            .extend_pairs([("Filter.1.Name", format!("tag:{}", tag.key).as_str()), ("Filter.1.Value.1", tag.value)])
            .extend_pairs([("Filter.2.Name", "instance-state-name"), ("Filter.2.Value.1", "running")])
            .extend_pairs(token.map(|token| ("NextToken", token)))
            .finish();
        page(&ec2.post(&[("content-type", "application/x-www-form-urlencoded")], form).await?, address_type)
    })
    .await
}

fn page(body: &[u8], address_type: Option<&str>) -> Result<Page<String>, Error> {
    let response: Response = quick_xml::de::from_reader(body).or(Err(Error::Response(API.name)))?;
    let instances = response.reservation_set.item.into_iter().flat_map(|reservation| reservation.instances_set.item);
    let addresses = instances.flat_map(|instance| instance.addresses(address_type));
    Ok(Page { items: addresses.filter(|address| !address.is_empty()).collect(), next: response.next_token })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_address_type_selects_its_own_fields() {
        let body = b"<R><reservationSet><item><instancesSet>
            <item><privateIpAddress>10.0.0.1</privateIpAddress><ipAddress>192.0.2.1</ipAddress></item>
            <item><networkInterfaceSet><item><privateIpAddress>10.0.0.9</privateIpAddress><ipv6AddressesSet>
              <item><ipv6Address>2001:db8::1</ipv6Address></item></ipv6AddressesSet></item></networkInterfaceSet></item>
            </instancesSet></item></reservationSet></R>";
        for (address_type, expected) in
            [(None, "10.0.0.1"), (Some("public_v4"), "192.0.2.1"), (Some("public_v6"), "2001:db8::1")]
        {
            assert_eq!(page(body, address_type).expect("valid").items, [expected]);
        }
        assert!(page(b"<html></html>", None).is_err());
    }
}
