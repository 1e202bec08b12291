//! The types of CEL, as the compiler's type checker uses them.
//!
//! A [`Kind`] is a type without parameters, such as "list". A [`Type`] also has the parameters, as
//! in "list of strings". The special type `dyn` stands for a value whose type is known only at run
//! time, so the checker accepts it anywhere.
//!
//! A `Type` refers to its parameters by `&'static`, so that it is `Copy` and can be a constant.
//! Types that are built while compiling are leaked, because all memory is discarded after the call.

/// How deeply lists and maps may nest. It bounds the recursion over types and values, which would
/// otherwise overflow the stack.
pub(crate) const NESTING_MAX: usize = 16;

/// A type without its parameters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Kind {
    Null,
    Bool,
    Int,
    Uint,
    Double,
    String,
    Bytes,
    Duration,
    Timestamp,
    Type,
    List,
    Map,
    Optional,
    /// Known only at run time.
    Dyn,
}

impl Kind {
    /// All kinds except `Dyn`, which no value has. They must stay in the order of their
    /// declaration, because compiled code stores a kind as its index here.
    pub(crate) const OF_VALUES: [Self; 13] = [
        Self::Null,
        Self::Bool,
        Self::Int,
        Self::Uint,
        Self::Double,
        Self::String,
        Self::Bytes,
        Self::Duration,
        Self::Timestamp,
        Self::Type,
        Self::List,
        Self::Map,
        Self::Optional,
    ];

    /// The name by which a CEL expression refers to this type, as in `type(x) == null_type`.
    pub fn identifier(self) -> &'static str {
        match self {
            Self::Null => "null_type",
            Self::Optional => "optional_type",
            Self::Duration => "google.protobuf.Duration",
            Self::Timestamp => "google.protobuf.Timestamp",
            _ => self.name(),
        }
    }

    /// The name of this kind in error messages.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Bool => "bool",
            Self::Int => "int",
            Self::Uint => "uint",
            Self::Double => "double",
            Self::String => "string",
            Self::Bytes => "bytes",
            Self::Duration => "duration",
            Self::Timestamp => "timestamp",
            Self::Type => "type",
            Self::List => "list",
            Self::Map => "map",
            Self::Optional => "optional",
            Self::Dyn => "dyn",
        }
    }

    /// Whether a value of this kind may be used where `other` is expected. `dyn` fits both ways.
    pub(crate) fn fits(self, other: Self) -> bool {
        self == other || self == Self::Dyn || other == Self::Dyn
    }

    /// Whether a map's key may be of this kind.
    pub(crate) fn is_key(self) -> bool {
        matches!(self, Self::Bool | Self::Int | Self::Uint | Self::String | Self::Dyn)
    }
}

/// The type of a variable or an expression.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Type {
    /// A type without parameters.
    Plain(Kind),
    List(&'static Type),
    /// A map, with the kind of its keys and the type of its values.
    Map(Kind, &'static Type),
    Optional(&'static Type),
    /// A value with fixed, named fields. At run time it is a map with exactly these keys.
    Record(&'static [(&'static str, Kind)]),
}

impl Type {
    pub(crate) const DYN: Self = Self::Plain(Kind::Dyn);

    pub(crate) fn leak(self) -> &'static Self {
        Box::leak(Box::new(self))
    }

    pub(crate) fn kind(self) -> Kind {
        match self {
            Self::Plain(kind) => kind,
            Self::List(_) => Kind::List,
            Self::Map(..) | Self::Record(_) => Kind::Map,
            Self::Optional(_) => Kind::Optional,
        }
    }

    /// How many levels of lists, maps and optionals this type has.
    pub(crate) fn nesting(self) -> usize {
        match self {
            Self::List(inner) | Self::Map(_, inner) | Self::Optional(inner) => 1 + inner.nesting(),
            _ => 0,
        }
    }

    /// The type of the items that `in` and macros such as `all` visit: a list's elements or a map's
    /// keys. `None` if the type has no items.
    pub(crate) fn member(self) -> Option<Self> {
        match self {
            Self::List(element) => Some(*element),
            Self::Map(key, _) => Some(Self::Plain(key)),
            Self::Plain(Kind::Dyn) => Some(self),
            _ => None,
        }
    }

    pub(crate) fn optional(self) -> Self {
        Self::Optional(self.leak())
    }

    /// The type inside an optional, or `None` if this type is not optional.
    pub(crate) fn content(self) -> Option<Self> {
        match self {
            Self::Optional(content) => Some(*content),
            Self::Plain(Kind::Dyn) => Some(self),
            _ => None,
        }
    }

    /// The common type of two values that are used together, such as the operands of `==`. It has
    /// `dyn` wherever either type has. `None` if the types are incompatible.
    pub(crate) fn unify(self, other: Self) -> Option<Self> {
        match (self, other) {
            (Self::Plain(Kind::Dyn), _) | (_, Self::Plain(Kind::Dyn)) => Some(Self::DYN),
            (Self::List(a), Self::List(b)) => Some(Self::List(a.unify(*b)?.leak())),
            (Self::Optional(a), Self::Optional(b)) => Some(a.unify(*b)?.optional()),
            (Self::Map(key, a), Self::Map(other_key, b)) => {
                let key = Self::Plain(key).unify(Self::Plain(other_key))?;
                Some(Self::Map(key.kind(), a.unify(*b)?.leak()))
            }
            _ => (self == other).then_some(self),
        }
    }

    /// The name of this type in error messages, with one level of parameters.
    pub(crate) fn name(self) -> String {
        match self {
            Self::Plain(kind) => kind.name().into(),
            Self::List(element) => ["list(", element.kind().name(), ")"].concat(),
            Self::Map(key, value) => ["map(", key.name(), ", ", value.kind().name(), ")"].concat(),
            Self::Optional(content) => ["optional(", content.kind().name(), ")"].concat(),
            Self::Record(_) => "record".into(),
        }
    }
}
