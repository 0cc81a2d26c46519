//! Which tagged address of a node or an instance another datacenter gets.

/// The tagged addresses for the WAN by IP family, in Consul's order of preference.
pub const WAN_FAMILIES: [&str; 2] = ["wan_ipv6", "wan_ipv4"];

/// The tag of the WAN address: the first of `families` that is set, or else `wan`. A family's tag that equals the row's
/// `own` address ranks last, because an agent fills it in by default, and it must not hide a configured one.
pub fn wan_tag<'a>(
    own: &str,
    families: &[&'static str],
    address: impl Fn(&str) -> Option<&'a str>,
) -> Option<&'static str> {
    let tags =
        families.iter().copied().chain(["wan"]).filter(|tag| address(tag).is_some_and(|address| !address.is_empty()));
    tags.min_by_key(|tag| *tag != "wan" && address(tag) == Some(own))
}

/// The WAN port: that of the tag from [`wan_tag`], or else that of `wan`. If the tag equals `own`, `wan` comes first.
pub fn wan_port<'a>(tag: Option<&str>, own: &str, tagged: impl Fn(&str) -> Option<(&'a str, u16)>) -> Option<u16> {
    let chosen = tag.and_then(&tagged);
    let mut candidates = [chosen, tagged("wan")];
    if chosen.is_some_and(|(address, _)| address == own) {
        candidates.reverse();
    }
    candidates.into_iter().flatten().map(|(_, port)| port).find(|port| *port != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_user_has_written_outranks_the_default() {
        let default = ("wan_ipv4", ("10.0.0.2", 8080));
        for (tags, expected) in [
            (vec![default], ("10.0.0.2", 8080)),
            (vec![default, ("wan", ("203.0.113.2", 80))], ("203.0.113.2", 80)),
            (vec![default, ("wan", ("", 80))], ("10.0.0.2", 80)),
            (vec![default, ("wan_ipv6", ("2001:db8::2", 81))], ("2001:db8::2", 81)),
            (vec![("wan_ipv4", ("203.0.113.4", 84)), ("wan", ("203.0.113.2", 80))], ("203.0.113.4", 84)),
            (vec![("wan_ipv4", ("203.0.113.4", 0)), ("wan", ("203.0.113.2", 80))], ("203.0.113.4", 80)),
        ] {
            let tagged = |tag: &str| Some(tags.iter().find(|(name, _)| *name == tag)?.1);
            let tag = wan_tag("10.0.0.2", &WAN_FAMILIES, |tag| Some(tagged(tag)?.0));
            assert_eq!(
                (tagged(tag.unwrap()).unwrap().0, wan_port(tag, "10.0.0.2", tagged).unwrap()),
                expected,
                "{tags:?}"
            );
        }
    }
}
