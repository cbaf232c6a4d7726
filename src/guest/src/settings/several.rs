//! Settings for each network card: written once for a guest with one card (`[network]`), or several times, in the order of
//! the cards (`[[network]]`).

use std::fmt;
use std::marker::PhantomData;

use serde::de::value::{MapAccessDeserializer, StrDeserializer};
use serde::de::{Error, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use toml::Spanned;

/// A value, or a list of them.
#[derive(Debug)]
pub(super) enum OneOrMore<T> {
    One(T),
    More(Vec<Spanned<T>>),
}

/// By hand, because an untagged enum would lose line and key of every error inside.
impl<'de, T: Deserialize<'de>> Deserialize<'de> for OneOrMore<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<OneOrMore<T>, D::Error> {
        struct Either<T>(PhantomData<T>);
        impl<'de, T: Deserialize<'de>> Visitor<'de> for Either<T> {
            type Value = OneOrMore<T>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("one, or a list with one for each NIC")
            }

            fn visit_str<E: Error>(self, text: &str) -> Result<OneOrMore<T>, E> {
                T::deserialize(StrDeserializer::new(text)).map(OneOrMore::One)
            }

            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<OneOrMore<T>, A::Error> {
                T::deserialize(MapAccessDeserializer::new(map)).map(OneOrMore::One)
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<OneOrMore<T>, A::Error> {
                let mut values = Vec::new();
                while let Some(value) = list.next_element()? {
                    values.push(value);
                }
                Ok(OneOrMore::More(values))
            }
        }
        deserializer.deserialize_any(Either(PhantomData))
    }
}

/// In order, each with its place in the file.
pub(super) fn all<T>(values: Spanned<OneOrMore<T>>) -> Vec<Spanned<T>> {
    let span = values.span();
    match values.into_inner() {
        OneOrMore::One(value) => vec![Spanned::new(span, value)],
        OneOrMore::More(values) => values,
    }
}

/// As a file has it.
pub(super) fn serialize<T: Serialize, S: Serializer>(values: &[T], serializer: S) -> Result<S::Ok, S::Error> {
    match values {
        [one] => one.serialize(serializer),
        more => more.serialize(serializer),
    }
}
