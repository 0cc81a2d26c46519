//! Evaluates a comparison by acting as a serde serializer. Rows thus need nothing but `Serialize`, and fields that the
//! selector does not name are never visited.

use super::{Match, Predicate, Step};
use serde::ser::{self, Impossible, Serialize, SerializeMap, SerializeSeq, SerializeStruct, Serializer};

/// A test of one serialized value.
#[derive(Clone, Copy)]
enum Test<'a> {
    /// Whether the comparison holds for the part of the value at this path.
    Path(&'a Match, &'a [Step]),
    /// Whether the value equals this string.
    Equals(&'a str),
    /// Whether the value is a string that this pattern matches.
    Matches(&'a regex_lite::Regex),
}

#[derive(Clone, Copy)]
enum Scalar<'a> {
    /// `null`, or an omitted field.
    Null,
    Bool(bool),
    /// A number; `None` if it is not an `i64`.
    Number(Option<i64>),
    Text(&'a str),
}

/// Ends a serialization early.
#[derive(Debug, thiserror::Error)]
enum Stop {
    #[error("the result is {0}")]
    Result(bool),
    /// A rare kind of value, such as raw JSON. It is converted with `serde_json` and then tested again.
    #[error("the value must be converted first")]
    Unsupported,
}

impl ser::Error for Stop {
    fn custom<T>(_: T) -> Self {
        Self::Unsupported
    }
}

impl Match {
    /// Whether a row satisfies the comparison. In a list of objects, one matching element is enough.
    pub(super) fn matches<T: Serialize>(&self, row: &T) -> bool {
        Test::Path(self, &self.path).run(row)
    }

    fn without(&self, step: &Step) -> bool {
        // A list that is omitted is empty, so it has no matching element.
        if step.enters_list {
            return false;
        }
        // A missing key equals nothing, not even the empty string.
        let holds =
            if step.key { matches!(self.predicate, Predicate::Empty) } else { self.predicate.accepts(Scalar::Null) };
        holds != self.negated
    }
}

impl Predicate {
    /// Whether a scalar satisfies the predicate. An absent or null field counts as its type's empty value.
    fn accepts(&self, value: Scalar<'_>) -> bool {
        match (self, value) {
            (Self::Text(text), Scalar::Text(found)) => text == found,
            (Self::Text(text), Scalar::Null) => text.is_empty(),
            (Self::Number(number), Scalar::Number(found)) => found == Some(*number),
            (Self::Number(number), Scalar::Null) => *number == 0,
            (Self::Bool(flag), Scalar::Bool(found)) => *flag == found,
            (Self::Bool(flag), Scalar::Null) => !flag,
            (Self::Contains(part), Scalar::Text(found)) => found.contains(part.as_str()),
            (Self::Empty, Scalar::Null | Scalar::Text("")) => true,
            (Self::Matches(regex), Scalar::Text(found)) => regex.is_match(found),
            (Self::Matches(regex), Scalar::Null) => regex.is_match(""),
            _ => false,
        }
    }
}

impl<'a> Test<'a> {
    fn run<T: Serialize + ?Sized>(self, value: &T) -> bool {
        match value.serialize(self) {
            Ok(result) | Err(Stop::Result(result)) => result,
            Err(Stop::Unsupported) => serde_json::to_value(value).is_ok_and(|value| self.run(&value)),
        }
    }

    fn scalar(self, value: Scalar<'_>) -> Result<bool, Stop> {
        Ok(match (self, value) {
            (Self::Path(comparison, []), _) => comparison.predicate.accepts(value) != comparison.negated,
            (Self::Path(comparison, [step, ..]), _) => comparison.without(step),
            (Self::Equals(text), Scalar::Text(found)) => text == found,
            (Self::Matches(regex), Scalar::Text(found)) => regex.is_match(found),
            _ => false,
        })
    }

    const fn collection(self) -> Result<Collection<'a>, Stop> {
        match self {
            Self::Path(comparison, path) => Ok(Collection { comparison, path }),
            Self::Equals(_) | Self::Matches(_) => Err(Stop::Result(false)),
        }
    }
}

/// A list or an object, with the rest of the path. The first item that decides stops the serialization.
struct Collection<'a> {
    comparison: &'a Match,
    path: &'a [Step],
}

impl Collection<'_> {
    /// Takes the result for one item of the selected collection, and stops if that decides the comparison.
    const fn item(&self, is_match: bool) -> Result<(), Stop> {
        if is_match || matches!(self.comparison.predicate, Predicate::Empty) {
            return Err(Stop::Result(is_match != self.comparison.negated));
        }
        Ok(())
    }

    #[inline]
    fn member<T: Serialize + ?Sized>(&self, has_name: impl Fn(&str) -> bool, value: &T) -> Result<(), Stop> {
        match self.path {
            [step, rest @ ..] if has_name(&step.name) => {
                Err(Stop::Result(Test::Path(self.comparison, rest).run(value)))
            }
            [] => self.item(matches!(&self.comparison.predicate, Predicate::Contains(name) if has_name(name))),
            _ => Ok(()),
        }
    }

    /// The result if no item has decided.
    fn undecided(&self) -> bool {
        match self.path {
            [step, ..] => self.comparison.without(step),
            [] => matches!(self.comparison.predicate, Predicate::Empty) != self.comparison.negated,
        }
    }
}

impl SerializeSeq for Collection<'_> {
    type Ok = bool;
    type Error = Stop;

    fn serialize_element<T: Serialize + ?Sized>(&mut self, element: &T) -> Result<(), Stop> {
        match (self.path, &self.comparison.predicate) {
            ([], Predicate::Contains(text)) => self.item(Test::Equals(text).run(element)),
            ([], Predicate::Matches(regex)) => self.item(Test::Matches(regex).run(element)),
            ([], _) => self.item(false),
            (path, _) if Test::Path(self.comparison, path).run(element) => Err(Stop::Result(true)),
            _ => Ok(()),
        }
    }

    fn end(self) -> Result<bool, Stop> {
        Ok(self.path.is_empty() && self.undecided())
    }
}

impl SerializeMap for Collection<'_> {
    type Ok = bool;
    type Error = Stop;

    fn serialize_entry<K: Serialize + ?Sized, V: Serialize + ?Sized>(
        &mut self,
        key: &K,
        value: &V,
    ) -> Result<(), Stop> {
        self.member(|name| Test::Equals(name).run(key), value)
    }

    fn serialize_key<T: Serialize + ?Sized>(&mut self, _: &T) -> Result<(), Stop> {
        Err(Stop::Unsupported)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, _: &T) -> Result<(), Stop> {
        Err(Stop::Unsupported)
    }

    fn end(self) -> Result<bool, Stop> {
        Ok(self.undecided())
    }
}

impl SerializeStruct for Collection<'_> {
    type Ok = bool;
    type Error = Stop;

    #[inline]
    fn serialize_field<T: Serialize + ?Sized>(&mut self, key: &'static str, value: &T) -> Result<(), Stop> {
        self.member(|name| name == key, value)
    }

    fn end(self) -> Result<bool, Stop> {
        Ok(self.undecided())
    }
}

macro_rules! integers {
    ($($method:ident($kind:ty))*) => {
        $(fn $method(self, number: $kind) -> Result<bool, Stop> {
            self.scalar(Scalar::Number(i128::from(number).try_into().ok()))
        })*
    };
}

macro_rules! unsupported {
    ($($method:ident($($kind:ty),*) -> $result:ty;)*) => {
        $(fn $method(self, $(_: $kind),*) -> Result<$result, Stop> {
            Err(Stop::Unsupported)
        })*
    };
}

impl<'a> Serializer for Test<'a> {
    type Ok = bool;
    type Error = Stop;
    type SerializeSeq = Collection<'a>;
    type SerializeMap = Collection<'a>;
    type SerializeStruct = Collection<'a>;
    type SerializeTuple = Impossible<bool, Stop>;
    type SerializeTupleStruct = Impossible<bool, Stop>;
    type SerializeTupleVariant = Impossible<bool, Stop>;
    type SerializeStructVariant = Impossible<bool, Stop>;

    integers! {
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64)
    }

    unsupported! {
        serialize_f32(f32) -> bool;
        serialize_char(char) -> bool;
        serialize_bytes(&[u8]) -> bool;
        serialize_unit_struct(&'static str) -> bool;
        serialize_unit_variant(&'static str, u32, &'static str) -> bool;
        serialize_tuple(usize) -> Self::SerializeTuple;
        serialize_tuple_struct(&'static str, usize) -> Self::SerializeTupleStruct;
        serialize_tuple_variant(&'static str, u32, &'static str, usize) -> Self::SerializeTupleVariant;
        serialize_struct_variant(&'static str, u32, &'static str, usize) -> Self::SerializeStructVariant;
    }

    fn serialize_bool(self, flag: bool) -> Result<bool, Stop> {
        self.scalar(Scalar::Bool(flag))
    }

    fn serialize_f64(self, _: f64) -> Result<bool, Stop> {
        self.scalar(Scalar::Number(None))
    }

    fn serialize_str(self, text: &str) -> Result<bool, Stop> {
        self.scalar(Scalar::Text(text))
    }

    fn serialize_unit(self) -> Result<bool, Stop> {
        self.scalar(Scalar::Null)
    }

    fn serialize_none(self) -> Result<bool, Stop> {
        self.scalar(Scalar::Null)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<bool, Stop> {
        value.serialize(self)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &'static str, value: &T) -> Result<bool, Stop> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        _: &'static str,
        _: &T,
    ) -> Result<bool, Stop> {
        Err(Stop::Unsupported)
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Collection<'a>, Stop> {
        self.collection()
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Collection<'a>, Stop> {
        self.collection()
    }

    fn serialize_struct(self, name: &'static str, _: usize) -> Result<Collection<'a>, Stop> {
        if name.ends_with("::RawValue") { Err(Stop::Unsupported) } else { self.collection() }
    }
}
