//! Splits and joins DER values without interpreting them.

use x509_parser::asn1_rs::{Any, FromDer as _};

/// One value without its tag and length.
pub(crate) fn content(value: &[u8]) -> Option<&[u8]> {
    let ([], parsed) = Any::from_der(value).ok()? else { return None };
    Some(parsed.data)
}

/// The encoded elements of one constructed value.
pub(crate) fn elements(value: &[u8]) -> Option<Vec<&[u8]>> {
    let mut input = content(value)?;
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
    implicit_sequence(yasna::tags::TAG_SEQUENCE, elements)
}

/// As [`sequence`], with another tag.
pub(crate) fn implicit_sequence(tag: yasna::Tag, elements: &[impl AsRef<[u8]>]) -> Vec<u8> {
    yasna::construct_der(|writer| {
        writer.write_tagged_implicit(tag, |writer| {
            writer
                .write_sequence(|writer| elements.iter().for_each(|element| writer.next().write_der(element.as_ref())));
        });
    })
}
