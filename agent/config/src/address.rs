//! Addresses in the configuration: the machine's own, and the one advertised to other members.

use super::error::ConfigError;
use super::template::{self, TemplateError};
use ipnet::IpNet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;

/// Why the value of a setting yields no address.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum AddressError {
    #[error(transparent)]
    Template(#[from] TemplateError),
    #[error("the template finds no address; this machine has {}", .0.join(", "))]
    NotFound(Vec<String>),
    #[error("{0:?} is not an IP address")]
    NotIp(String),
    #[error("unix:// needs a path after it")]
    NoPath,
    #[error("a unix socket is possible only for HTTP")]
    UnixSocket,
}

/// What the configuration must know about the machine, gathered by the caller.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Host {
    pub hostname: String,
    /// Every address of every interface, in the system's order.
    pub interfaces: Vec<Interface>,
}

/// An address of the machine, with the interface that has it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Interface {
    pub name: String,
    /// The address itself, with the length of its network.
    pub network: IpNet,
    pub flags: Vec<Flag>,
    /// Whether the default route uses this interface.
    pub default: bool,
}

/// Flags of an interface, as reported by the system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flag {
    Up,
    Broadcast,
    Loopback,
    PointToPoint,
    Multicast,
}

impl Flag {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Up => "up",
            Self::Broadcast => "broadcast",
            Self::Loopback => "loopback",
            Self::PointToPoint => "pointtopoint",
            Self::Multicast => "multicast",
        }
    }
}

impl Interface {
    pub(crate) fn ip(&self) -> IpAddr {
        self.network.addr()
    }

    pub(crate) fn is_up(&self) -> bool {
        self.flags.contains(&Flag::Up)
    }
}

/// Where HTTP is served.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HttpAddr {
    Tcp(SocketAddr),
    Unix(PathBuf),
}

impl std::fmt::Display for HttpAddr {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Tcp(address) => address.fmt(f),
            Self::Unix(path) => write!(f, "unix://{}", path.display()),
        }
    }
}

/// The name of the interface of [`Host::any`].
const ANY_INTERFACE: &str = "*";

impl Host {
    /// A machine with these addresses, each on an interface that is up.
    pub fn new(hostname: &str, addresses: &[(&str, IpAddr)]) -> Self {
        let interfaces = addresses.iter().map(|(name, ip)| Interface {
            name: (*name).to_owned(),
            network: (*ip).into(),
            flags: vec![Flag::Up],
            default: false,
        });
        Self { hostname: hostname.to_owned(), interfaces: interfaces.collect() }
    }

    /// A machine that matches every template. It is used to check a configuration independently of the machine.
    pub fn any() -> Self {
        let v4 = Ipv4Addr::new(10, 0, 0, 1);
        let v6 = Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, 1);
        Self::new("any", &[(ANY_INTERFACE, v4.into()), (ANY_INTERFACE, v6.into())])
    }

    pub(crate) fn is_any(&self) -> bool {
        self.interfaces.first().is_some_and(|interface| interface.name == ANY_INTERFACE)
    }

    /// Private IPv4 addresses according to Consul: RFC 1918 and RFC 6598.
    fn private_v4(&self) -> Vec<IpAddr> {
        let private = |ip: &Ipv4Addr| ip.is_private() || (ip.octets()[0] == 100 && ip.octets()[1] & 0xc0 == 64);
        self.unique(|ip| matches!(ip, IpAddr::V4(v4) if private(v4)))
    }

    fn global_v6(&self) -> Vec<IpAddr> {
        let local = |ip: &Ipv6Addr| ip.is_loopback() || ip.is_unicast_link_local() || ip.is_multicast();
        self.unique(|ip| matches!(ip, IpAddr::V6(v6) if !local(v6)))
    }

    pub(crate) fn is_ipv6_only(&self) -> bool {
        let ipv4 = self.unique(|ip| matches!(ip, IpAddr::V4(v4) if !v4.is_loopback() && !v4.is_link_local()));
        ipv4.is_empty() && !self.global_v6().is_empty()
    }

    fn unique(&self, wanted: impl Fn(&IpAddr) -> bool) -> Vec<IpAddr> {
        let mut found: Vec<IpAddr> = Vec::new();
        for ip in self.interfaces.iter().filter(|interface| interface.is_up()).map(Interface::ip) {
            if wanted(&ip) && !found.contains(&ip) {
                found.push(ip);
            }
        }
        found
    }

    /// The addresses of the wildcard's family that may be advertised if `advertise_addr` is not set.
    pub(crate) fn advertisable(&self, wildcard: IpAddr) -> Vec<IpAddr> {
        if wildcard.is_ipv4() { self.private_v4() } else { self.global_v6() }
    }

    /// The address to advertise when gossip listens on every interface: the only private IPv4 address (or, for `::`,
    /// the only global IPv6 address). If there are only loopback addresses, one of them with a warning.
    pub(crate) fn advertise(
        &self,
        wildcard: IpAddr,
        key: &'static str,
        warnings: &mut Vec<String>,
    ) -> Result<IpAddr, ConfigError> {
        let usable = self.advertisable(wildcard);
        if let [only] = usable.as_slice() {
            return Ok(*only);
        }

        let link_local = |ip: &IpAddr| match ip {
            IpAddr::V4(ip) => ip.is_link_local(),
            IpAddr::V6(ip) => ip.is_unicast_link_local(),
        };
        let others = self.unique(|ip| !ip.is_loopback() && !link_local(ip) && ip.is_ipv4() == wildcard.is_ipv4());
        if usable.is_empty() && others.is_empty() {
            let loopback: IpAddr =
                if wildcard.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() };
            let family = if wildcard.is_ipv4() { "IPv4" } else { "IPv6" };
            warnings.push(format!(
                "this machine has only loopback addresses for {family}, so {loopback} is advertised: no other machine \
                 can join; give -advertise or -bind to change that"
            ));
            return Ok(loopback);
        }

        let listed = if usable.is_empty() { others } else { usable };
        Err(ConfigError::NoAddress { key, candidates: listed.iter().map(ToString::to_string).collect() })
    }

    /// Replaces each template by its value on this machine. As in Go, `{{-` and `-}}` trim the blanks next to them.
    pub fn expand_templates(&self, text: &str) -> Result<String, TemplateError> {
        let mut out = String::new();
        let mut rest = text;
        while let Some((before, after)) = rest.split_once("{{") {
            let (template, after) = after.split_once("}}").ok_or(TemplateError::Unterminated)?;
            let (template, before) = match template.strip_prefix("- ") {
                Some(template) => (template, before.trim_end()),
                None => (template, before),
            };
            let (template, after) = match template.strip_suffix(" -") {
                Some(template) => (template, after.trim_start()),
                None => (template, after),
            };
            out.push_str(before);
            let found = template::evaluate(self, template)?;
            out.push_str(if found.is_empty() && self.is_any() { "10.0.0.1" } else { &found });
            rest = after;
        }
        out.push_str(rest);
        Ok(out)
    }

    /// One address, possibly given by a template.
    pub(crate) fn address(&self, text: &str) -> Result<IpAddr, AddressError> {
        let plain = self.expand_templates(text)?;
        let plain = plain.trim();
        if plain.is_empty() {
            let found = self.interfaces.iter().map(|interface| format!("{} {}", interface.name, interface.network));
            return Err(AddressError::NotFound(found.collect()));
        }
        let bare = plain.strip_prefix('[').and_then(|inner| inner.strip_suffix(']')).unwrap_or(plain);
        bare.parse().map_err(|_not_an_address: std::net::AddrParseError| AddressError::NotIp(plain.to_owned()))
    }

    /// A list of addresses and, where `unix` allows it, of `unix:///path`.
    pub(crate) fn addresses(&self, text: &str, port: u16, unix: bool) -> Result<Vec<HttpAddr>, AddressError> {
        let plain = self.expand_templates(text)?;
        let parse = |word: &str| match word.strip_prefix("unix://") {
            Some(path) if unix && !path.is_empty() => Ok(HttpAddr::Unix(PathBuf::from(path))),
            Some(_) if unix => Err(AddressError::NoPath),
            Some(_) => Err(AddressError::UnixSocket),
            None => self.address(word).map(|ip| HttpAddr::Tcp(SocketAddr::new(ip, port))),
        };
        plain.split_whitespace().map(parse).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(addresses: &[(&str, &str)]) -> Host {
        let addresses: Vec<_> = addresses.iter().map(|(name, ip)| (*name, ip.parse().expect("an address"))).collect();
        Host::new("h", &addresses)
    }

    #[track_caller]
    fn check(host: &Host, text: &str, expected: Result<&str, &str>) {
        let got = host.expand_templates(text).map_err(|error| error.to_string());
        assert_eq!(got.as_deref().map_err(String::as_str), expected, "{text}");
    }

    #[test]
    fn templates() {
        let host = host(&[("lo", "127.0.0.1"), ("eth0", "fe80::1"), ("eth0", "10.1.2.3"), ("eth1", "8.8.8.8")]);
        check(&host, "{{ GetPrivateIP }}", Ok("10.1.2.3"));
        check(&host, "{{GetInterfaceIP \"eth1\"}} 127.0.0.1", Ok("8.8.8.8 127.0.0.1"));
        check(&host, "{{ GetInterfaceIP `eth0` }}", Ok("10.1.2.3"));
        check(&host, "a {{- GetPrivateIP -}} b", Ok("a10.1.2.3b"));
        check(&host, "{{ GetPrivateIP", Err("the template has no end; }} is missing"));
        check(
            &host,
            "127.0.0.1 {{ GetPublicIPs | GetAllInterfaces }}",
            Err("GetAllInterfaces in a template takes other arguments"),
        );
        let lone = Host::new("h", &[("lo", [127, 0, 0, 1].into())]);
        check(&lone, "127.0.0.1 {{ GetPrivateIP }}", Ok("127.0.0.1 "));
        let error = lone.address("{{ GetPrivateIP }}").expect_err("there is none");
        assert_eq!(error.to_string(), "the template finds no address; this machine has lo 127.0.0.1/32");
    }

    #[test]
    fn an_unknown_machine_has_what_a_template_looks_for() {
        for template in [
            "{{ GetPrivateIP }}",
            "{{ GetPublicIP }}",
            "{{ GetInterfaceIP \"ens5\" }}",
            "{{ GetAllInterfaces | include \"network\" \"192.168.7.0/24\" | attr \"address\" }}",
        ] {
            assert_eq!(Host::any().address(template), Ok([10, 0, 0, 1].into()), "{template}");
        }
        assert!(Host::any().address("{{ GetPrivateIp }}").is_err());
    }

    #[test]
    fn exactly_one_private_address_is_advertised() {
        let any = IpAddr::from(Ipv4Addr::UNSPECIFIED);
        let mut warnings = Vec::new();
        let one = host(&[("lo", "127.0.0.1"), ("a", "100.64.0.9"), ("b", "1.1.1.1"), ("c", "100.64.0.9")]);
        assert_eq!(one.advertise(any, "bind_addr", &mut warnings).expect("one").to_string(), "100.64.0.9");
        let two = host(&[("a", "10.0.0.1"), ("b", "192.168.0.1")]);
        let error = two.advertise(any, "bind_addr", &mut warnings).expect_err("two").to_string();
        assert!(error.ends_with("to one of: 10.0.0.1, 192.168.0.1"), "{error}");
        let public = host(&[("a", "1.1.1.1")]).advertise(any, "bind_addr", &mut warnings).expect_err("public only");
        assert!(public.to_string().ends_with("to one of: 1.1.1.1"), "{public}");
        assert!(warnings.is_empty());
        let lone = host(&[("lo", "127.0.0.1"), ("lo", "::1"), ("a", "169.254.7.4")]);
        assert_eq!(lone.advertise(any, "bind_addr", &mut warnings).expect("loopback").to_string(), "127.0.0.1");
        assert!(warnings[0].contains("only loopback"));
    }

    #[test]
    fn ipv6_is_chosen_only_to_join_other_machines_from_one_without_ipv4() {
        let v4 = ("a", "10.0.0.1");
        let v6 = ("a", "fd00::1");
        for (addresses, join, advertised) in
            [(&[v6][..], "servers", "fd00::1"), (&[v6], "127.0.0.2", "127.0.0.1"), (&[v4, v6], "servers", "10.0.0.1")]
        {
            let fragments = vec![format!(r#"data_dir = "/d" retry_join = ["{join}"] client_addr = "0.0.0.0 ::""#)];
            let config =
                crate::load(&crate::AgentArgs { fragments, ..Default::default() }, &host(addresses)).expect("valid");
            assert_eq!(
                (config.addresses.advertise.to_string(), config.addresses.dns.len()),
                (advertised.to_owned(), 1)
            );
        }
    }
}
