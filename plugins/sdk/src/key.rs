//! Declares the settings of a policy. The operator gives their values in each *binding*, which
//! applies the policy to some locks.
//!
//! A [`Key`] has a setting's name, type, range, default and help text. The SDK derives both the
//! policy's description and the validation of a binding from the keys, so the two always agree.

use crate::bindings::leasehold::policy::types::SettingHelp;
use crate::{Problem, Value};

/// A setting that a policy understands. Declare it as a `const`: then a default or a range of the
/// wrong type does not compile.
#[derive(Clone, Copy, Debug)]
pub struct Key {
    pub(crate) name: &'static str,
    pub(crate) kind: Kind,
    pub(crate) required: bool,
    help: &'static str,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Kind {
    Flag,
    Int { min: u64, max: u64, default: Option<u64> },
    Text { default: &'static str },
    Texts { default: &'static [&'static str] },
}

impl Key {
    const fn new(name: &'static str, help: &'static str, kind: Kind) -> Self {
        Self { name, kind, required: false, help }
    }

    /// A switch that is off by default.
    pub const fn flag(name: &'static str, help: &'static str) -> Self {
        Self::new(name, help, Kind::Flag)
    }

    /// A whole number that is not negative.
    pub const fn int(name: &'static str, help: &'static str) -> Self {
        Self::new(name, help, Kind::Int { min: 0, max: u64::MAX, default: None })
    }

    /// A string.
    pub const fn text(name: &'static str, help: &'static str) -> Self {
        Self::new(name, help, Kind::Text { default: "" })
    }

    /// A list of strings. A single string counts as a list of one.
    pub const fn texts(name: &'static str, help: &'static str) -> Self {
        Self::new(name, help, Kind::Texts { default: &[] })
    }

    /// Refuses a binding without this setting.
    pub const fn required(self) -> Self {
        Self { required: true, ..self }
    }

    /// Refuses a number below `min` or above `max`.
    pub const fn between(self, min: u64, max: u64) -> Self {
        let Kind::Int { default, .. } = self.kind else { panic!("only an int has a range") };
        Self { kind: Kind::Int { min, max, default }, ..self }
    }

    /// Refuses a number below `min`.
    pub const fn at_least(self, min: u64) -> Self {
        self.between(min, u64::MAX)
    }

    /// Sets the default of a number.
    pub const fn default_int(self, default: u64) -> Self {
        let Kind::Int { min, max, .. } = self.kind else { panic!("this key is not an int") };
        assert!(default <= i64::MAX as u64, "a setting is at most i64::MAX");
        Self { kind: Kind::Int { min, max, default: Some(default) }, ..self }
    }

    /// Sets the default of a string.
    pub const fn default_text(self, default: &'static str) -> Self {
        assert!(matches!(self.kind, Kind::Text { .. }), "this key is not a text");
        Self { kind: Kind::Text { default }, ..self }
    }

    /// Sets the default of a list.
    pub const fn default_texts(self, default: &'static [&'static str]) -> Self {
        assert!(matches!(self.kind, Kind::Texts { .. }), "this key is not a list");
        Self { kind: Kind::Texts { default }, ..self }
    }

    /// Describes what is wrong with this setting's value, for the result of
    /// [`crate::Policy::check`].
    pub fn problem(&self, message: impl Into<String>) -> Problem {
        Problem { key: self.name.into(), message: message.into() }
    }

    pub(crate) fn accepts(&self, value: &Value) -> bool {
        match (self.kind, value) {
            (Kind::Int { min, max, .. }, Value::Int(number)) => {
                u64::try_from(*number).is_ok_and(|number| (min..=max).contains(&number))
            }
            (Kind::Flag, Value::Flag(_))
            | (Kind::Text { .. }, Value::Text(_))
            | (Kind::Texts { .. }, Value::Text(_) | Value::Texts(_)) => true,
            _ => false,
        }
    }

    /// What [`Self::accepts`] takes, in words.
    pub(crate) fn expected(&self) -> String {
        match self.kind {
            Kind::Flag => "true or false".into(),
            Kind::Int { min, max: u64::MAX, .. } => format!("a whole number of at least {min}"),
            Kind::Int { min, max, .. } => format!("a whole number from {min} to {max}"),
            Kind::Text { .. } => "a string".into(),
            Kind::Texts { .. } => "a list of strings".into(),
        }
    }
}

impl From<&Key> for SettingHelp {
    fn from(key: &Key) -> Self {
        let (kind, default) = match key.kind {
            Kind::Flag => ("flag", Some(false.into())),
            Kind::Int { default, .. } => ("int", default.map(|number| Value::Int(number as i64))),
            Kind::Text { default } => ("text", (!default.is_empty()).then(|| default.into())),
            Kind::Texts { default } => ("texts", (!default.is_empty()).then(|| default.into())),
        };
        Self {
            key: key.name.into(),
            kind: kind.into(),
            required: key.required,
            default: default.filter(|_| !key.required),
            help: key.help.into(),
        }
    }
}
