//! The operations of the language, with their spelling.

macro_rules! operations {
    ($($op:ident $name:literal,)*) => {
        /// Related operations are neighbours, so that a range names a group.
        #[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
        pub(crate) enum Op { $($op),* }

        impl Op {
            pub(crate) const ALL: &[Self] = &[$(Self::$op),*];
            pub(crate) const NAMES: &[&str] = &[$($name),*];
        }
    };
}

operations! {
    // Literals have bytes in the place of operands, and variables have a number.
    Literal "",
    Variable "",
    Local "",
    // Syntax.
    List "",
    Map "",
    Select ".",
    Index "[]",
    Choose "?:",
    Or "||",
    And "&&",
    Not "!",
    Negate "-",
    Equal "==",
    Unequal "!=",
    Less "<",
    AtMost "<=",
    Greater ">",
    AtLeast ">=",
    In "in",
    Add "+",
    Subtract "-",
    Multiply "*",
    Divide "/",
    Remainder "%",
    // Written as `f(x)`.
    Has "has",
    Dyn "dyn",
    Type "type",
    Bool "bool",
    Int "int",
    Uint "uint",
    Double "double",
    String "string",
    Bytes "bytes",
    Duration "duration",
    Timestamp "timestamp",
    // Written as `f(x)` or `x.f()`.
    Size "size",
    Matches "matches",
    // Written as `x.f()`.
    Contains "contains",
    StartsWith "startsWith",
    EndsWith "endsWith",
    Split "split",
    Join "join",
    LowerAscii "lowerAscii",
    UpperAscii "upperAscii",
    Trim "trim",
    Replace "replace",
    Substring "substring",
    IndexOf "indexOf",
    FullYear "getFullYear",
    Month "getMonth",
    Date "getDate",
    DayOfMonth "getDayOfMonth",
    DayOfWeek "getDayOfWeek",
    DayOfYear "getDayOfYear",
    Hours "getHours",
    Minutes "getMinutes",
    Seconds "getSeconds",
    Milliseconds "getMilliseconds",
    All "all",
    Exists "exists",
    ExistsOne "exists_one",
    Filter "filter",
    Transform "map",
}

impl Op {
    pub(crate) fn name(self) -> &'static str {
        Self::NAMES[self as usize]
    }

    pub(crate) fn is_function(self) -> bool {
        (Self::Has..=Self::Matches).contains(&self)
    }

    pub(crate) fn is_method(self) -> bool {
        (Self::Size..=Self::Transform).contains(&self)
    }

    pub(crate) fn is_conversion(self) -> bool {
        (Self::Dyn..=Self::Timestamp).contains(&self)
    }

    pub(crate) fn is_string_method(self) -> bool {
        (Self::Contains..=Self::IndexOf).contains(&self)
    }

    pub(crate) fn is_time_accessor(self) -> bool {
        (Self::FullYear..=Self::Milliseconds).contains(&self)
    }

    pub(crate) fn is_comprehension(self) -> bool {
        (Self::All..=Self::Transform).contains(&self)
    }
}
