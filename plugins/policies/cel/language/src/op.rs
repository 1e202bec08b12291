//! Lists all operations of CEL, each with its spelling in the source. The parser, the type checker
//! and the compiled code all identify a node by its [`Op`].
//!
//! The order of the list matters: methods such as [`Op::is_function`] test for a range of variants,
//! so a new operation must be added within the right group.

macro_rules! operations {
    ($($op:ident $name:literal,)*) => {
        /// An operation. Related operations are adjacent, so that a range of variants is a group.
        #[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
        pub(crate) enum Op { $($op),* }

        impl Op {
            pub(crate) const ALL: &[Self] = &[$(Self::$op),*];
            pub(crate) const NAMES: &[&str] = &[$($name),*];
        }
    };
}

operations! {
    // Nodes without operands: a literal, a variable of the request, and the variable of a macro.
    Literal "",
    Variable "",
    Local "",
    // Constructors and operators.
    List "",
    Map "",
    Select ".",
    Index "[]",
    SelectOptional ".?",
    IndexOptional "[?]",
    // An optional element of a list or value of a map, as in `[?x]`.
    Entry "?",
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
    Bind "cel.bind",
    Of "optional.of",
    OfNonZero "optional.ofNonZeroValue",
    None "optional.none",
    Unwrap "optional.unwrap",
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
    LastIndexOf "lastIndexOf",
    HasValue "hasValue",
    Value "value",
    OrOptional "or",
    OrValue "orValue",
    First "first",
    Last "last",
    UnwrapOpt "unwrapOpt",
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
    OptMap "optMap",
    OptFlatMap "optFlatMap",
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

    pub(crate) fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|op| op.name() == name)
    }

    /// Whether the operation reads a field or an element.
    pub(crate) fn is_access(self) -> bool {
        (Self::Select..=Self::IndexOptional).contains(&self)
    }

    /// Whether the operation is a macro, whose second operand names a variable that the later
    /// operands can use, as in `list.all(x, x > 0)`.
    pub(crate) fn declares(self) -> bool {
        self == Self::Bind || (Self::OptMap..=Self::Transform).contains(&self)
    }

    /// Whether the operation can be written as `f(x)`.
    pub(crate) fn is_function(self) -> bool {
        (Self::Has..=Self::Matches).contains(&self)
    }

    /// Whether the operation can be written as `x.f()`.
    pub(crate) fn is_method(self) -> bool {
        (Self::Size..=Self::Transform).contains(&self)
    }

    pub(crate) fn is_conversion(self) -> bool {
        (Self::Dyn..=Self::Timestamp).contains(&self)
    }

    pub(crate) fn is_string_method(self) -> bool {
        (Self::Contains..=Self::LastIndexOf).contains(&self)
    }

    pub(crate) fn is_time_accessor(self) -> bool {
        (Self::FullYear..=Self::Milliseconds).contains(&self)
    }

    /// Whether the operation is a macro that loops over a list or a map.
    pub(crate) fn is_comprehension(self) -> bool {
        (Self::All..=Self::Transform).contains(&self)
    }
}
