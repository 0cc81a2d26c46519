//! go-sockaddr's templates, with which a configuration selects addresses of the machine:
//! `{{ GetPrivateInterfaces | include "network" "10.0.0.0/8" | attr "address" }}`.
//!
//! A template is a pipeline: each function gets the result of the previous one as its last argument. Go's statements
//! (`with`, `range`, `if`) and variables are not supported.

use super::address::{Flag, Host, Interface};
use ipnet::IpNet;
use lictor_base::nearest::nearest;
use regex_lite::Regex;
use std::cmp::Ordering;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Maximum depth of nested pipelines. It limits the recursion.
const DEPTH_MAX: u32 = 16;

/// What is wrong with a template, or missing on this machine.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum TemplateError {
    #[error("the template has no end; }}}} is missing")]
    Unterminated,
    #[error("the text {0} in the template has no end")]
    UnterminatedText(String),
    #[error("the template closes a parenthesis that it did not open")]
    UnopenedParenthesis,
    #[error("the template lacks a closing parenthesis")]
    UnclosedParenthesis,
    #[error("the template has more than {DEPTH_MAX} parentheses within each other")]
    TooDeep,
    #[error("the template ends in interfaces where an address is wanted; add | attr \"address\"")]
    EndsInList,
    #[error("the template lacks a function, such as GetPrivateInterfaces")]
    NoFunction,
    #[error("{0:?} is no function of templates{hint}", hint = suggestion(.0))]
    Function(String),
    #[error("{0} in a template takes other arguments")]
    Arguments(String),
    #[error("this machine has no default route")]
    NoDefaultRoute,
    #[error("no interface {name:?} with an address; there are {}", known.join(", "))]
    NoInterface { name: String, known: Vec<String> },
    #[error("{0:?} in the template is not a number")]
    Number(String),
    #[error("{0:?} is no regular expression: {1}")]
    Regex(String, regex_lite::Error),
    #[error("{0:?} in the template is not a network")]
    Network(String),
    #[error("RFC {0} names no addresses here")]
    Rfc(String),
    #[error("type {0:?} in the template: there are only IP, IPv4 and IPv6")]
    Type(String),
    #[error("{0:?} in the template is no flag of an interface")]
    Flag(String),
    #[error("{0:?} in the template selects nothing; there are address, flags, name, network, port, rfc, size and type")]
    Selector(String),
    #[error("sort {0:?}: there are address, default, name, port, private, size and type")]
    Sort(String),
    #[error("unique {0:?}: there are only address and name")]
    Unique(String),
    #[error("{0:?} in the template is no attribute of {1}")]
    Attribute(String, IpAddr),
    #[error("math {0:?}: there are only address, network and mask")]
    Operation(String),
    #[error("math {operation:?} takes a number with its sign, such as \"+2\", not {value:?}")]
    Operand { operation: String, value: String },
    #[error("math \"mask\" takes the length of a mask, not {0:?}")]
    Mask(String),
}

fn suggestion(function: &str) -> String {
    nearest(function, FUNCTIONS).map_or_else(String::new, |near| format!("; did you mean {near}?"))
}

/// Arguments and results of functions.
#[derive(Clone, Debug, PartialEq)]
enum Value {
    Text(String),
    List(Vec<Interface>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Token<'a> {
    Word(&'a str),
    Text(String),
    Pipe,
    Open,
    Close,
}

/// The value of a template on this machine: a text, which may be empty.
pub(super) fn evaluate(host: &Host, template: &str) -> Result<String, TemplateError> {
    let tokens = tokens(template)?;
    let mut evaluator = Evaluator { host, tokens: &tokens };
    let value = evaluator.pipeline(0)?;
    if !evaluator.tokens.is_empty() {
        return Err(TemplateError::UnopenedParenthesis);
    }
    match value {
        Value::Text(text) => Ok(text),
        Value::List(_) => Err(TemplateError::EndsInList),
    }
}

fn tokens(template: &str) -> Result<Vec<Token<'_>>, TemplateError> {
    let mut found = Vec::new();
    let mut rest = template.trim_start();
    while let Some(first) = rest.chars().next() {
        let plain = match first {
            '|' => Some(Token::Pipe),
            '(' => Some(Token::Open),
            ')' => Some(Token::Close),
            _ => None,
        };
        let (token, length) = match (plain, first) {
            (Some(token), _) => (token, 1),
            (None, '"') => quoted(rest)?,
            (None, '`' | '\'') => match rest[1..].split_once(first) {
                Some((text, _)) => (Token::Text(text.to_owned()), text.len() + 2),
                None => return Err(TemplateError::UnterminatedText(rest.to_owned())),
            },
            _ => {
                let ends = |c: char| c.is_whitespace() || matches!(c, '|' | '(' | ')' | '"' | '`' | '\'');
                let length = rest.find(ends).unwrap_or(rest.len());
                (Token::Word(&rest[..length]), length)
            }
        };

        found.push(token);
        rest = rest[length..].trim_start();
    }
    Ok(found)
}

/// A text in double quotes, and its length including the quotes. A backslash escapes the next character.
fn quoted(rest: &str) -> Result<(Token<'static>, usize), TemplateError> {
    let mut text = String::new();
    let mut characters = rest.char_indices().skip(1);
    while let Some((at, c)) = characters.next() {
        match c {
            '"' => return Ok((Token::Text(text), at + 1)),
            '\\' => text.extend(characters.next().map(|(_, c)| c)),
            c => text.push(c),
        }
    }
    Err(TemplateError::UnterminatedText(rest.to_owned()))
}

struct Evaluator<'a> {
    host: &'a Host,
    tokens: &'a [Token<'a>],
}

impl<'a> Evaluator<'a> {
    fn next(&mut self) -> Option<&'a Token<'a>> {
        let (first, rest) = self.tokens.split_first()?;
        self.tokens = rest;
        Some(first)
    }

    /// Evaluates a pipeline up to its end or the closing parenthesis.
    fn pipeline(&mut self, depth: u32) -> Result<Value, TemplateError> {
        let mut value = self.command(None, depth)?;
        while self.tokens.first() == Some(&Token::Pipe) {
            self.next();
            value = self.command(Some(value), depth)?;
        }
        Ok(value)
    }

    /// Evaluates a function with its arguments, or a plain value.
    fn command(&mut self, piped: Option<Value>, depth: u32) -> Result<Value, TemplateError> {
        let function = match self.next() {
            Some(Token::Word(name)) => *name,
            Some(Token::Open) if piped.is_none() => return self.inner(depth),
            Some(Token::Text(text)) if piped.is_none() => return Ok(Value::Text(text.clone())),
            _ => return Err(TemplateError::NoFunction),
        };
        let mut arguments = Vec::new();
        while !matches!(self.tokens.first(), None | Some(Token::Pipe | Token::Close)) {
            arguments.push(match self.next() {
                Some(Token::Text(text)) => Value::Text(text.clone()),
                Some(Token::Word(name)) if name.starts_with("Get") => call(self.host, name, &[])?,
                Some(Token::Word(word)) => Value::Text((*word).to_owned()),
                _ => self.inner(depth)?,
            });
        }
        arguments.extend(piped);
        call(self.host, function, &arguments)
    }

    fn inner(&mut self, depth: u32) -> Result<Value, TemplateError> {
        if depth == DEPTH_MAX {
            return Err(TemplateError::TooDeep);
        }
        let value = self.pipeline(depth + 1)?;
        match self.next() {
            Some(Token::Close) => Ok(value),
            _ => Err(TemplateError::UnclosedParenthesis),
        }
    }
}

const FUNCTIONS: [&str; 19] = [
    "GetAllInterfaces",
    "GetDefaultInterfaces",
    "GetInterfaceIP",
    "GetInterfaceIPs",
    "GetPrivateIP",
    "GetPrivateIPs",
    "GetPrivateInterfaces",
    "GetPublicIP",
    "GetPublicIPs",
    "GetPublicInterfaces",
    "attr",
    "exclude",
    "include",
    "join",
    "limit",
    "math",
    "offset",
    "sort",
    "unique",
];

fn call(host: &Host, function: &str, arguments: &[Value]) -> Result<Value, TemplateError> {
    use Value::{List, Text};
    let first =
        |list: Vec<Interface>| Text(list.first().map(|interface| interface.ip().to_string()).unwrap_or_default());
    let all = |list: Vec<Interface>| Text(addresses(&list).join(" "));

    Ok(match (function, arguments) {
        ("GetAllInterfaces" | ".", []) => List(host.interfaces.clone()),
        ("GetDefaultInterfaces", []) => {
            let found: Vec<Interface> = host.interfaces.iter().filter(|interface| interface.default).cloned().collect();
            if found.is_empty() {
                return Err(TemplateError::NoDefaultRoute);
            }
            List(found)
        }
        ("GetPrivateInterfaces", []) => List(usable(host, true)),
        ("GetPublicInterfaces", []) => List(usable(host, false)),
        ("GetPrivateIP", []) => first(usable(host, true)),
        ("GetPrivateIPs", []) => all(usable(host, true)),
        ("GetPublicIP", []) => first(usable(host, false)),
        ("GetPublicIPs", []) => all(usable(host, false)),
        ("GetInterfaceIP", [Text(name)]) => first(named(host, name)?),
        ("GetInterfaceIPs", [Text(name)]) => all(named(host, name)?),
        ("include", [Text(by), Text(value), List(list)]) => List(select(list, by, value, true)?),
        ("exclude", [Text(by), Text(value), List(list)]) => List(select(list, by, value, false)?),
        ("sort", [Text(by), List(list)]) => List(sorted(list.clone(), by)?),
        ("attr" | "Attr", [Text(name), List(list)]) => {
            Text(list.first().map(|interface| attribute(interface, name)).transpose()?.unwrap_or_default())
        }
        ("join", [Text(name), Text(between), List(list)]) => {
            let values: Vec<String> =
                list.iter().map(|interface| attribute(interface, name)).collect::<Result<_, _>>()?;
            Text(values.join(between))
        }
        ("limit", [Text(count), List(list)]) => List(list.iter().take(number(count)?).cloned().collect()),
        ("offset", [Text(count), List(list)]) => {
            let skipped = match count.strip_prefix('-') {
                Some(count) => list.len().saturating_sub(number(count)?),
                None => number(count)?,
            };
            List(list.iter().skip(skipped).cloned().collect())
        }
        ("unique", [Text(by), List(list)]) => {
            let mut list = list.clone();
            match by.to_lowercase().as_str() {
                "address" => list.dedup_by_key(|interface| interface.ip()),
                "name" => list.dedup_by(|interface, before| interface.name == before.name),
                _ => return Err(TemplateError::Unique(by.clone())),
            }
            List(list)
        }
        ("math", [Text(operation), Text(value), List(list)]) => {
            List(list.iter().map(|interface| apply_math(interface, operation, value)).collect::<Result<_, _>>()?)
        }
        _ if FUNCTIONS.contains(&function) => return Err(TemplateError::Arguments(function.to_owned())),
        _ => return Err(TemplateError::Function(function.to_owned())),
    })
}

fn number(text: &str) -> Result<usize, TemplateError> {
    text.parse().map_err(|_not_a_number: std::num::ParseIntError| TemplateError::Number(text.to_owned()))
}

fn addresses(list: &[Interface]) -> Vec<String> {
    list.iter().map(|interface| interface.ip().to_string()).collect()
}

/// Reachable addresses, either the private or the public ones, the best first.
fn usable(host: &Host, private: bool) -> Vec<Interface> {
    let fits = |interface: &&Interface| {
        interface.is_up()
            && !within(NOT_FORWARDABLE, interface.ip())
            && within(SPECIAL_PURPOSE, interface.ip()) == private
    };
    let mut found: Vec<Interface> = host.interfaces.iter().filter(fits).cloned().collect();
    found.sort_by(|a, b| by_default(a, b).then(by_type(a, b)).then(by_size(a, b)));
    found
}

/// The addresses of an interface, IPv4 before IPv6. The name is a regular expression, but an exact match takes
/// precedence.
fn named(host: &Host, name: &str) -> Result<Vec<Interface>, TemplateError> {
    let mut found: Vec<Interface> =
        host.interfaces.iter().filter(|interface| interface.name == name).cloned().collect();
    if found.is_empty() {
        found = select(&host.interfaces, "name", name, true)?;
    }
    if found.is_empty() && !host.is_any() {
        let mut known: Vec<String> = host.interfaces.iter().map(|interface| interface.name.clone()).collect();
        known.dedup();
        return Err(TemplateError::NoInterface { name: name.to_owned(), known });
    }
    found.sort_by(|a, b| {
        let local = |interface: &Interface| within(NOT_FORWARDABLE, interface.ip());
        local(a).cmp(&local(b)).then(by_type(a, b)).then(by_size(a, b))
    });
    Ok(found)
}

/// The interfaces that match, or those that do not.
fn select(list: &[Interface], by: &str, value: &str, wanted: bool) -> Result<Vec<Interface>, TemplateError> {
    let fits = selector(by, value)?;
    Ok(list.iter().filter(|interface| fits(interface) == wanted).cloned().collect())
}

type Selector = Box<dyn Fn(&Interface) -> bool>;

fn selector(by: &str, value: &str) -> Result<Selector, TemplateError> {
    let regex = || Regex::new(value).map_err(|error| TemplateError::Regex(value.to_owned(), error));
    let words: Vec<String> = value.to_lowercase().split('|').map(str::to_owned).collect();

    Ok(match by.to_lowercase().as_str() {
        "address" => {
            let regex = regex()?;
            Box::new(move |interface: &Interface| regex.is_match(&text(interface.network)))
        }
        "name" => {
            let regex = regex()?;
            Box::new(move |interface: &Interface| regex.is_match(&interface.name))
        }
        // Interfaces have no port; go-sockaddr compares with 0.
        "port" => {
            let fits = regex()?.is_match("0");
            Box::new(move |_: &Interface| fits)
        }
        "network" => {
            let networks = words.iter().map(|text| {
                let network = text.parse::<IpNet>().or_else(|_address| text.parse::<IpAddr>().map(IpNet::from));
                network.map_err(|_neither| TemplateError::Network(text.clone()))
            });
            let networks: Vec<IpNet> = networks.collect::<Result<_, _>>()?;
            Box::new(move |interface: &Interface| networks.iter().any(|network| network.contains(&interface.ip())))
        }
        "rfc" | "rfcs" => {
            let networks = words.iter().map(|number| {
                let found = RFCS.iter().find(|(known, _)| known == number);
                found.map(|(_, networks)| *networks).ok_or_else(|| TemplateError::Rfc(number.clone()))
            });
            let networks: Vec<&str> = networks.collect::<Result<_, _>>()?;
            Box::new(move |interface: &Interface| networks.iter().any(|networks| within(networks, interface.ip())))
        }
        "size" => {
            let size = number(value)?;
            Box::new(move |interface: &Interface| usize::from(interface.network.prefix_len()) == size)
        }
        "type" => {
            if let Some(unknown) = words.iter().find(|word| !["ip", "ipv4", "ipv6", "unix"].contains(&word.as_str())) {
                return Err(TemplateError::Type(unknown.clone()));
            }
            Box::new(move |interface: &Interface| {
                let family = if interface.ip().is_ipv4() { "ipv4" } else { "ipv6" };
                words.iter().any(|word| word == "ip" || word == family)
            })
        }
        "flag" | "flags" => {
            let conditions: Vec<fn(&Interface) -> bool> =
                words.iter().map(|word| flag(word)).collect::<Result<_, _>>()?;
            Box::new(move |interface: &Interface| conditions.iter().all(|holds| holds(interface)))
        }
        _ => return Err(TemplateError::Selector(by.to_owned())),
    })
}

fn flag(word: &str) -> Result<fn(&Interface) -> bool, TemplateError> {
    Ok(match word {
        "broadcast" => |interface| interface.flags.contains(&Flag::Broadcast),
        "down" => |interface| !interface.is_up(),
        "forwardable" => |interface| !within(NOT_FORWARDABLE, interface.ip()),
        "global unicast" => {
            |interface| !interface.ip().is_loopback() && !within("169.254.0.0/16 fe80::/10", interface.ip())
        }
        "link-local unicast" => |interface| within("169.254.0.0/16 fe80::/10", interface.ip()),
        "loopback" => |interface| interface.flags.contains(&Flag::Loopback) || interface.ip().is_loopback(),
        "multicast" => |interface| interface.flags.contains(&Flag::Multicast),
        "point-to-point" => |interface| interface.flags.contains(&Flag::PointToPoint),
        "up" => |interface| interface.is_up(),
        // No interface has an address of these kinds.
        "interface-local multicast" | "link-local multicast" | "unspecified" => |_| false,
        _ => return Err(TemplateError::Flag(word.to_owned())),
    })
}

type Order = fn(&Interface, &Interface) -> Ordering;

fn by_default(a: &Interface, b: &Interface) -> Ordering {
    b.default.cmp(&a.default)
}

fn by_type(a: &Interface, b: &Interface) -> Ordering {
    a.ip().is_ipv6().cmp(&b.ip().is_ipv6())
}

/// Orders interfaces by the size of their network, largest first.
fn by_size(a: &Interface, b: &Interface) -> Ordering {
    a.network.prefix_len().cmp(&b.network.prefix_len())
}

fn sorted(mut list: Vec<Interface>, by: &str) -> Result<Vec<Interface>, TemplateError> {
    let mut orders: Vec<(bool, Order)> = Vec::new();
    for clause in by.to_lowercase().split(',').map(str::trim) {
        let (descending, name) = match clause.strip_prefix('-') {
            Some(name) => (true, name),
            None => (false, clause.strip_prefix('+').unwrap_or(clause)),
        };
        orders.push((
            descending,
            match name {
                "address" => |a, b| a.ip().cmp(&b.ip()),
                "default" => by_default,
                "name" => |a, b| a.name.cmp(&b.name),
                "port" => |_, _| Ordering::Equal,
                "private" => |a, b| within(SPECIAL_PURPOSE, b.ip()).cmp(&within(SPECIAL_PURPOSE, a.ip())),
                "size" => by_size,
                "type" => by_type,
                _ => return Err(TemplateError::Sort(clause.to_owned())),
            },
        ));
    }

    list.sort_by(|a, b| {
        orders.iter().fold(Ordering::Equal, |so_far, (descending, order)| {
            so_far.then_with(|| if *descending { order(b, a) } else { order(a, b) })
        })
    });
    Ok(list)
}

/// The network with its length, or only the address if it is a single one.
fn text(network: IpNet) -> String {
    if network.prefix_len() == network.max_prefix_len() { network.addr().to_string() } else { network.to_string() }
}

fn bits(ip: IpAddr) -> u128 {
    match ip {
        IpAddr::V4(ip) => u32::from(ip).into(),
        IpAddr::V6(ip) => ip.into(),
    }
}

/// The address with these bits, in the family of `like`.
fn address(bits: u128, like: IpAddr) -> IpAddr {
    match like {
        IpAddr::V4(_) => Ipv4Addr::from(bits as u32).into(),
        IpAddr::V6(_) => Ipv6Addr::from(bits).into(),
    }
}

/// The mask of the host part of an address. With a length of 0 it covers the whole address.
fn host_bits(network: IpNet, length: u8) -> u128 {
    let all = if network.max_prefix_len() == 32 { u32::MAX.into() } else { u128::MAX };
    all.checked_shr(length.into()).unwrap_or_default()
}

fn attribute(interface: &Interface, name: &str) -> Result<String, TemplateError> {
    let ip = interface.ip();
    let network = interface.network;
    let width = usize::from(network.max_prefix_len());
    let hosts = host_bits(network, network.prefix_len());
    // Networks of one or two addresses have no network or broadcast address: all are usable.
    let edge = u128::from(ip.is_ipv4() && hosts > 1);
    let octets = match ip {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };

    Ok(match name.to_lowercase().as_str() {
        "address" | "host" => ip.to_string(),
        "string" => text(network),
        "name" => interface.name.clone(),
        "flags" => interface.flags.iter().map(|flag| flag.name()).collect::<Vec<_>>().join("|"),
        "type" => if ip.is_ipv4() { "IPv4" } else { "IPv6" }.to_owned(),
        "port" => "0".to_owned(),
        "network" => text(network.trunc()),
        "netmask" => network.netmask().to_string(),
        "mask_bits" => network.prefix_len().to_string(),
        "size" => hosts.checked_add(1).map_or_else(|| format!("2^{width}"), |size| size.to_string()),
        "broadcast" if ip.is_ipv4() => network.broadcast().to_string(),
        "first_usable" => address(bits(network.network()) + edge, ip).to_string(),
        "last_usable" => address(bits(network.broadcast()) - edge, ip).to_string(),
        "octets" => octets.iter().map(ToString::to_string).collect::<Vec<_>>().join(" "),
        "hex" => format!("{:0width$x}", bits(ip), width = width / 4),
        "binary" => format!("{:0width$b}", bits(ip)),
        "uint32" if ip.is_ipv4() => bits(ip).to_string(),
        "uint128" if ip.is_ipv6() => bits(ip).to_string(),
        _ => return Err(TemplateError::Attribute(name.to_owned(), ip)),
    })
}

fn apply_math(interface: &Interface, operation: &str, value: &str) -> Result<Interface, TemplateError> {
    let ip = interface.ip();
    let network = interface.network;
    let hosts = host_bits(network, network.prefix_len());
    let signed = || match value.parse::<i64>() {
        Ok(number) if value.starts_with(['+', '-']) => Ok(i128::from(number)),
        _ => Err(TemplateError::Operand { operation: operation.to_owned(), value: value.to_owned() }),
    };

    let (bits, length) = match operation.to_lowercase().as_str() {
        "address" => (bits(ip).wrapping_add_signed(signed()?), network.prefix_len()),
        // Counted from the first address of the network, or backwards from its last one.
        "network" => ((bits(ip) & !hosts) | (0_u128.wrapping_add_signed(signed()?) & hosts), network.prefix_len()),
        "mask" => {
            let length = value.parse().ok().filter(|length| *length <= network.max_prefix_len());
            let length = length.ok_or_else(|| TemplateError::Mask(value.to_owned()))?;
            (bits(ip) & !host_bits(network, length), length.min(network.prefix_len()))
        }
        _ => return Err(TemplateError::Operation(operation.to_owned())),
    };

    let moved = IpNet::new(address(bits, ip), length).map_err(|_too_long| TemplateError::Mask(value.to_owned()))?;
    Ok(Interface { network: moved, ..interface.clone() })
}

/// Whether one of these networks, separated by blanks, contains the address.
fn within(networks: &str, ip: IpAddr) -> bool {
    networks.split(' ').filter_map(|network| network.parse::<IpNet>().ok()).any(|network| network.contains(&ip))
}

/// RFC 6890: addresses that do not belong to the public Internet.
const SPECIAL_PURPOSE: &str = "0.0.0.0/8 10.0.0.0/8 100.64.0.0/10 127.0.0.0/8 169.254.0.0/16 172.16.0.0/12 192.0.0.0/24 \
    192.0.2.0/24 192.88.99.0/24 192.168.0.0/16 198.18.0.0/15 198.51.100.0/24 203.0.113.0/24 240.0.0.0/4 ::/128 ::1/128 \
    64:ff9b::/96 ::ffff:0:0/96 100::/64 2001::/23 2001:db8::/32 2002::/16 fc00::/7 fe80::/10";

/// The special-purpose addresses that routers do not forward.
const NOT_FORWARDABLE: &str = "0.0.0.0/8 127.0.0.0/8 169.254.0.0/16 192.0.0.0/24 192.0.2.0/24 198.51.100.0/24 \
    203.0.113.0/24 240.0.0.0/4 ::/128 ::1/128 ::ffff:0:0/96 2001:db8::/32 2001:10::/28 fe80::/10";

/// Address ranges by the RFC that defines them.
const RFCS: &[(&str, &str)] = &[
    ("919", "255.255.255.255/32"),
    ("1112", "224.0.0.0/4"),
    ("1122", "0.0.0.0/8 127.0.0.0/8"),
    ("1918", "10.0.0.0/8 172.16.0.0/12 192.168.0.0/16"),
    ("2544", "198.18.0.0/15"),
    ("2928", "2001::/16"),
    ("3056", "2002::/16"),
    ("3068", "192.88.99.0/24 2002:c058:6301::/120"),
    ("3171", "224.0.0.0/4"),
    ("3849", "2001:db8::/32"),
    ("3927", "169.254.0.0/16"),
    ("4038", "::ffff:0:0/96"),
    ("4193", "fc00::/7"),
    ("4291", "::/96 ::ffff:0:0/96 fe80::/10 fec0::/10 ff00::/8"),
    ("4380", "2001::/32"),
    ("4773", "2001::/23"),
    ("4843", "2001:10::/28"),
    ("5180", "2001:200::/48"),
    ("5735", "192.0.2.0/24 198.18.0.0/15 198.51.100.0/24 203.0.113.0/24"),
    ("5737", "192.0.2.0/24 198.51.100.0/24 203.0.113.0/24"),
    ("6052", "64:ff9b::/96"),
    ("6333", "192.0.0.0/29"),
    ("6598", "100.64.0.0/10"),
    ("6666", "100::/64"),
    ("6890", SPECIAL_PURPOSE),
];

#[cfg(test)]
mod tests {
    use super::*;

    /// A machine with two private networks and a public address; its default route leads through `eth1`.
    fn host() -> Host {
        let one = |name: &str, network: &str, flags: &[Flag], default| Interface {
            name: name.to_owned(),
            network: network.parse().expect("a network"),
            flags: flags.to_vec(),
            default,
        };
        let card = [Flag::Up, Flag::Broadcast, Flag::Multicast];
        let interfaces = vec![
            one("lo", "127.0.0.1/8", &[Flag::Up, Flag::Loopback], false),
            one("lo", "::1/128", &[Flag::Up, Flag::Loopback], false),
            one("eth0", "10.11.0.5/24", &card, false),
            one("eth1", "192.168.7.5/16", &card, true),
            one("eth1", "fd00::5/64", &card, true),
            one("eth1", "fe80::5/64", &card, true),
            one("eth2", "8.8.8.8/32", &card, false),
            one("eth3", "10.99.0.1/24", &card[1..], false),
        ];
        Host { interfaces, ..Host::default() }
    }

    #[track_caller]
    fn check(template: &str, expected: &str) {
        assert_eq!(evaluate(&host(), template).as_deref(), Ok(expected), "{template}");
    }

    #[test]
    fn interfaces_are_found_by_what_they_are() {
        check("GetPrivateIP", "192.168.7.5");
        check("GetPrivateIPs", "192.168.7.5 fd00::5 10.11.0.5");
        check("GetPublicIP", "8.8.8.8");
        check("GetInterfaceIP \"eth1\"", "192.168.7.5");
        check("GetInterfaceIPs `eth1`", "192.168.7.5 fd00::5 fe80::5");
        check("GetInterfaceIP \"^eth[01]$\"", "192.168.7.5");
        check("GetInterfaceIP lo", "127.0.0.1");
        check("GetDefaultInterfaces | exclude \"type\" \"IPv6\" | limit 1 | attr \"address\"", "192.168.7.5");
        check("GetPrivateInterfaces | include \"network\" \"10.0.0.0/8\" | attr \"address\"", "10.11.0.5");
        check("GetAllInterfaces | include \"name\" \"^lo$\" | join \"address\" \" \"", "127.0.0.1 ::1");
        check("GetAllInterfaces | include \"flags\" \"forwardable|up\" | limit 1 | attr \"name\"", "eth0");
        check("GetAllInterfaces | exclude \"flags\" \"up\" | attr \"address\"", "10.99.0.1");
        check("GetAllInterfaces | include \"flag\" \"down\" | attr \"name\"", "eth3");
        check("GetAllInterfaces | include \"rfc\" \"1918|4193\" | join \"name\" \",\"", "eth0,eth1,eth1,eth3");
        check("GetAllInterfaces | include \"size\" \"16\" | attr \"address\"", "192.168.7.5");
        check("GetAllInterfaces | exclude \"network\" \"127.0.0.0/8|::1\" | limit 1 | attr \"address\"", "10.11.0.5");
        check("attr \"address\" (GetAllInterfaces | include \"address\" \"^8\\\\.\")", "8.8.8.8");
        check("GetAllInterfaces | include \"name\" \"tun\" | attr \"address\"", "");
    }

    #[test]
    fn lists_are_put_in_order_and_cut() {
        check(
            "GetPrivateInterfaces | sort \"-address\" | include \"type\" \"ipv4\" | join \"address\" \" \"",
            "192.168.7.5 10.11.0.5",
        );
        check("GetAllInterfaces | sort \"default,-type,size\" | attr \"address\"", "fd00::5");
        check("GetAllInterfaces | sort \"name\" | unique \"name\" | join \"name\" \" \"", "eth0 eth1 eth2 eth3 lo");
        check("GetAllInterfaces | sort \"-private,-name\" | attr \"address\"", "8.8.8.8");
        check("GetAllInterfaces | offset \"-2\" | limit 1 | attr \"name\"", "eth2");
        check("GetAllInterfaces | offset 3 | attr \"name\"", "eth1");
        check("GetAllInterfaces | limit 99 | offset 99 | attr \"name\"", "");
    }

    #[test]
    fn addresses_are_calculated_and_described() {
        let private = |rest: &str| format!("GetAllInterfaces | include \"name\" \"eth0\" | {rest}");
        let check = |rest: &str, expected: &str| check(&private(rest), expected);
        check("math \"address\" \"+256\" | attr \"address\"", "10.11.1.5");
        check("math \"network\" \"+2\" | attr \"address\"", "10.11.0.2");
        check("math \"network\" \"-1\" | attr \"address\"", "10.11.0.255");
        check("math \"mask\" \"16\" | attr \"string\"", "10.11.0.0/16");
        check("math \"mask\" \"30\" | attr \"string\"", "10.11.0.4/24");
        for (name, expected) in [
            ("network", "10.11.0.0/24"),
            ("netmask", "255.255.255.0"),
            ("size", "256"),
            ("broadcast", "10.11.0.255"),
            ("first_usable", "10.11.0.1"),
            ("last_usable", "10.11.0.254"),
            ("octets", "10 11 0 5"),
            ("hex", "0a0b0005"),
            ("uint32", "168493061"),
            ("flags", "up|broadcast|multicast"),
            ("type", "IPv4"),
        ] {
            check(&format!("attr \"{name}\""), expected);
        }
    }

    #[test]
    fn a_template_that_cannot_be_carried_out_says_why() {
        let check = |template: &str, expected: &str| {
            let error = evaluate(&host(), template).expect_err(template).to_string();
            assert!(error.contains(expected), "{template}: {error}");
        };
        check("", "lacks a function");
        check("nonsense", "\"nonsense\" is no function");
        check("GetPrivateInterface", "did you mean GetPrivateInterfaces?");
        check("GetPrivateInterfaces", "add | attr \"address\"");
        check("GetPrivateInterfaces | attr", "takes other arguments");
        check("GetPrivateInterfaces | include \"nets\" \"x\" | attr \"address\"", "selects nothing");
        check("GetPrivateInterfaces | include \"network\" \"x\" | attr \"address\"", "not a network");
        check("GetPrivateInterfaces | math \"address\" \"2\" | attr \"address\"", "with its sign");
        check("GetPrivateInterfaces | sort \"speed\" | attr \"address\"", "sort \"speed\"");
        check("GetInterfaceIP \"eth9", "has no end");
        check("GetInterfaceIP \"eth9\"", "no interface \"eth9\" with an address; there are lo, eth0, eth1");
        check("range GetAllInterfaces", "\"range\" is no function");
        check(&"(".repeat(1000), "within each other");
        check("(GetPrivateIP", "lacks a closing parenthesis");
        check("GetPrivateIP )", "did not open");
        assert_eq!(evaluate(&Host::default(), "GetDefaultInterfaces"), Err(TemplateError::NoDefaultRoute));
    }

    #[test]
    fn every_network_of_the_tables_is_one() {
        let tables = RFCS.iter().map(|(_, networks)| *networks).chain([SPECIAL_PURPOSE, NOT_FORWARDABLE]);
        for network in tables.flat_map(|networks| networks.split(' ')) {
            assert!(network.parse::<IpNet>().is_ok_and(|parsed| parsed.trunc() == parsed), "{network}");
        }
    }
}
