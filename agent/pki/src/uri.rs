//! Name constraints on URIs (RFC 5280 §4.2.1.10). webpki refuses every path that has one, so they are removed from what
//! it sees, and applied here to the path that it finds.

use crate::der;
use x509_parser::extensions::GeneralName;
use x509_parser::parse_x509_certificate;
use yasna::Tag;

/// The first bytes of `[0] permittedSubtrees` (`PERMITTED`), `[1] excludedSubtrees` (`EXCLUDED`), and a URI among
/// general names (`URI`).
const PERMITTED: u8 = 0xa0;
const EXCLUDED: u8 = 0xa1;
const URI: u8 = 0x86;

/// The URI name constraints of a CA, as domains in lower case. One that begins with a dot stands for its subdomains.
#[derive(Clone, Debug, Default)]
pub(crate) struct UriConstraints {
    permitted: Vec<Vec<u8>>,
    excluded: Vec<Vec<u8>>,
}

impl UriConstraints {
    /// Splits an encoded `NameConstraints` into those on URIs, and the encoded fields with all others. `None` if it has none on
    /// URIs, or is malformed.
    pub(crate) fn split(encoded: &[u8]) -> Option<(Self, Vec<Vec<u8>>)> {
        let mut uris = Self::default();
        let mut fields = Vec::new();
        for field in der::elements(encoded)? {
            let (number, domains) = match *field.first()? {
                PERMITTED => (0, &mut uris.permitted),
                EXCLUDED => (1, &mut uris.excluded),
                _ => return None,
            };

            let mut others = Vec::new();
            for subtree in der::elements(field)? {
                match der::elements(subtree)?[..] {
                    [base @ [URI, ..]] => domains.push(der::content(base)?.to_ascii_lowercase()),
                    _ => others.push(subtree),
                }
            }
            if !others.is_empty() {
                fields.push(der::implicit_sequence(Tag::context(number), &others));
            }
        }

        (!uris.permitted.is_empty() || !uris.excluded.is_empty()).then_some((uris, fields))
    }

    /// Whether these constraints allow all URIs of a certificate.
    pub(crate) fn allow(&self, certificate: &[u8]) -> bool {
        let Ok((_, parsed)) = parse_x509_certificate(certificate) else { return false };
        let Ok(names) = parsed.subject_alternative_name() else { return false };
        names.iter().flat_map(|names| &names.value.general_names).all(|name| match name {
            GeneralName::URI(uri) => host_of(uri).is_some_and(|host| self.allow_host(host.as_bytes())),
            GeneralName::Invalid(..) => false,
            _ => true,
        })
    }

    /// Whether both Go and Envoy allow `host`. Only for Go does a domain without a leading dot cover its subdomains.
    fn allow_host(&self, host: &[u8]) -> bool {
        let is_permitted =
            |domain: &Vec<u8>| if domain.starts_with(b".") { host.ends_with(domain) } else { host == domain };
        let is_excluded = |domain: &Vec<u8>| {
            let is_subdomain = host.strip_suffix(&domain[..]).is_some_and(|labels| labels.ends_with(b"."));
            domain.is_empty() || is_permitted(domain) || is_subdomain
        };
        (self.permitted.is_empty() || self.permitted.iter().any(is_permitted)) && !self.excluded.iter().any(is_excluded)
    }
}

/// The host of a URI, in lower case. `None` unless it is a plain domain name.
fn host_of(uri: &str) -> Option<String> {
    let authority = uri.split_once("://")?.1.split(['/', '?', '#']).next()?;
    let has_port = |(_, port): &(&str, &str)| port.bytes().all(|byte| byte.is_ascii_digit());
    let host = authority.rsplit_once(':').filter(has_port).map_or(authority, |(host, _)| host);
    let is_label = |label: &str| {
        !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    (host.split('.').all(is_label) && host.parse::<std::net::IpAddr>().is_err()).then(|| host.to_ascii_lowercase())
}
