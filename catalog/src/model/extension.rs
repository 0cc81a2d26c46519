//! Fields that were added to a service after its stored format was released.

use super::service::{Locality, ServicePort};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Optional fields of a service, encoded so that a service without the newer ones keeps its original bytes.
///
/// A locality was the last field of the first layout, written as an option: 0, or 1 and the locality. Services with ports
/// use the next number, which needs feature level 2.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Extension {
    /// The instance's region and zone, as its cloud provider names them.
    pub locality: Option<Locality>,
    /// The ports of an instance with several; the default one is also its `port`.
    pub ports: Vec<ServicePort>,
}

#[derive(Serialize, Deserialize)]
enum Layout {
    Nothing,
    Locality(Locality),
    Ports(Option<Locality>, Vec<ServicePort>),
}

/// The JSON form of an `Extension`: a locality or `null` in the original format, or else a `Layout`.
#[derive(Deserialize)]
#[serde(untagged)]
enum Readable {
    First(Option<Locality>),
    Later(Layout),
}

impl From<Layout> for Extension {
    fn from(layout: Layout) -> Self {
        match layout {
            Layout::Nothing => Self::default(),
            Layout::Locality(locality) => Self { locality: Some(locality), ports: Vec::new() },
            Layout::Ports(locality, ports) => Self { locality, ports },
        }
    }
}

impl Serialize for Extension {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.ports.is_empty() {
            return self.locality.serialize(serializer);
        }
        Layout::Ports(self.locality.clone(), self.ports.clone()).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Extension {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if !deserializer.is_human_readable() {
            return Layout::deserialize(deserializer).map(Self::from);
        }
        Ok(match Readable::deserialize(deserializer)? {
            Readable::First(locality) => Self { locality, ports: Vec::new() },
            Readable::Later(layout) => layout.into(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place() -> Locality {
        Locality { region: "r".to_owned(), zone: "z".to_owned() }
    }

    #[test]
    fn without_ports_the_bytes_are_those_of_an_option() {
        for locality in [None, Some(place())] {
            let first = postcard::to_vec(&locality).expect("a plain value");
            let extension = Extension { locality, ports: Vec::new() };
            assert_eq!(postcard::to_vec(&extension).expect("a plain value"), first);
            assert_eq!(postcard::from_bytes(&first), Ok(extension));
        }
    }

    #[test]
    fn ports_are_kept_beside_a_locality() {
        let ports = vec![ServicePort { name: "http".to_owned(), port: 80, default: true }];
        for locality in [None, Some(place())] {
            let extension = Extension { locality, ports: ports.clone() };
            let bytes = postcard::to_vec(&extension).expect("a plain value");
            assert_eq!(bytes[0], 2, "no reader of the first layout takes it for something else");
            assert_eq!(postcard::from_bytes(&bytes), Ok(extension));
        }
    }
}
