//! Splits and joins DER values without interpreting them.

use x509_parser::asn1_rs::{Any, FromDer as _};

/// The encoded elements of one constructed value.
pub(crate) fn elements(value: &[u8]) -> Option<Vec<&[u8]>> {
    let ([], parsed) = Any::from_der(value).ok()? else { return None };
    let mut input = parsed.data;
    let mut elements = Vec::new();
    while !input.is_empty() {
        let (rest, _) = Any::from_der(input).ok()?;
        elements.push(input.strip_suffix(rest)?);
        input = rest;
    }
    Some(elements)
}

/// A SEQUENCE of encoded elements.
pub(crate) fn sequence(elements: &[impl AsRef<[u8]>]) -> Vec<u8> {
    yasna::construct_der(|writer| {
        writer.write_sequence(|writer| elements.iter().for_each(|element| writer.next().write_der(element.as_ref())));
    })
}
