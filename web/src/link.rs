//! Builds the URLs of pages and of API calls. Links to pages are relative, so that they work below
//! any path prefix of a proxy. The name of a lock always goes into the query, because in a path a
//! browser would interpret the `/` and `..` in it.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::fmt::{self, Display};

/// The characters to percent-encode: all but ASCII letters, digits, `-`, `_` and `.`.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// A page with its query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Link {
    pub(crate) page: String,
    pub(crate) pairs: Vec<(String, String)>,
}

/// A link to a page, without a query. The overview has the empty name.
pub(crate) fn link(page: impl Display) -> Link {
    Link { page: page.to_string(), pairs: Vec::new() }
}

/// Percent-encodes one segment of a path, or one value of a query.
pub(crate) fn segment(text: impl Display) -> String {
    utf8_percent_encode(&text.to_string(), RESERVED).to_string()
}

impl Link {
    /// Replaces the value of `key`. An empty value removes the key.
    pub(crate) fn with(&self, key: &str, value: impl Display) -> Self {
        let mut link = self.clone();
        link.pairs.retain(|(other, _)| other != key);
        link.pairs.push((key.to_owned(), value.to_string()));
        link.pairs.retain(|(_, value)| !value.is_empty());
        link
    }

    /// The same query on another page.
    pub(crate) fn to(&self, page: &str) -> Self {
        Self { page: page.to_owned(), pairs: self.pairs.clone() }
    }

    pub(crate) fn query(&self) -> String {
        let pairs = self.pairs.iter().map(|(key, value)| segment(key) + "=" + &segment(value));
        pairs.collect::<Vec<_>>().join("&")
    }
}

impl Display for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let page = if self.page.is_empty() { "./" } else { &self.page };
        let mark = if self.pairs.is_empty() { "" } else { "?" };
        write!(f, "{page}{mark}{}", self.query())
    }
}
