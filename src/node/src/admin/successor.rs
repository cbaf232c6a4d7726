//! Declares a released type together with its successor.

/// Others can build or match a released type, so it never grows. Its hidden successor is flat: it has the same fields or variants, and
/// those of the second list. The product uses only the successor, and converts at the edge.
macro_rules! successor {
    (
        $(#[$about:meta])* struct $released:ident { $($(#[$of_field:meta])* pub $field:ident: $kind:ty,)* }
        struct $whole:ident { $($(#[$of_added:meta])* pub $added:ident: $added_kind:ty,)* }
    ) => {
        $(#[$about])*
        #[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
        pub struct $released { $($(#[$of_field])* pub $field: $kind,)* }

        $(#[$about])*
        #[derive(Debug, Clone, Default, Serialize)]
        pub struct $whole { $($(#[$of_field])* pub $field: $kind,)* $($(#[$of_added])* pub $added: $added_kind,)* }

        impl From<$whole> for $released {
            fn from(whole: $whole) -> $released {
                $released { $($field: whole.$field,)* }
            }
        }

        impl $whole {
            fn with_defaults(released: $released) -> $whole {
                $whole { $($field: released.$field,)* $($added: Default::default(),)* }
            }
        }
    };
}

pub(super) use successor;
