//! Parses what the browser sent: the query, and the form of a POST, which is URL-encoded or
//! multipart. Handlers read fields by name, wherever they came from.
//!
//! Most values are trimmed, because pasting often adds white space. Names of locks, domains and
//! clients are not, because white space is a legal part of them.

use crate::failure::{Block, Failure};
use crate::format;
use crate::message::{Request, find};
use bytes::Bytes;
use futures_util::stream;
use leasehold_wire::api::Code;
use percent_encoding::percent_decode;
use std::convert::Infallible;

const FIELDS_MAX: usize = 256;
/// The limit on the text of a query or a form, without uploaded files. Pages repeat what was typed,
/// so it also limits the size of a page.
const TEXT_BYTES_MAX: usize = 256 << 10;
/// The fields that hold names, and are never trimmed: with a space at its end, a name is that of
/// another lock.
const NAMES: [&str; 4] = ["resource", "prefix", "domain", "client_id"];
/// The fields that a form sends for its own use. Those that start with `was_` are such fields too.
const INTERNAL: [&str; 6] = ["seen", "once", "content", "leader", "check", "switch"];

/// An uploaded file.
#[derive(Debug)]
pub(crate) struct File {
    pub(crate) name: String,
    pub(crate) bytes: Bytes,
}

/// The fields of one request. If the form and the query both have a field, the form's value counts.
#[derive(Debug, Default)]
pub(crate) struct Input {
    pub(crate) query: Vec<(String, String)>,
    pub(crate) form: Vec<(String, String)>,
    files: Vec<(String, File)>,
}

impl Input {
    pub(crate) async fn read(request: &Request) -> Block<Self> {
        let mut input = Self { query: decode(request.query.as_bytes())?, ..Self::default() };
        if request.method != "POST" {
            return Ok(input);
        }
        let kind = find(&request.headers, "content-type").unwrap_or_default();
        if let Ok(boundary) = multer::parse_boundary(kind) {
            input.read_parts(request.body.clone(), boundary).await?;
        } else if kind.to_ascii_lowercase().starts_with("application/x-www-form-urlencoded") {
            input.form = decode(&request.body)?;
        } else {
            let detail =
                format!("This page accepts only form data, not the content type `{kind:.64}`.");
            return Err(Failure::new(415, Code::UnsupportedMediaType, detail));
        }
        Ok(input)
    }

    async fn read_parts(&mut self, body: Bytes, boundary: String) -> Block<()> {
        let broken = |error| {
            Failure::invalid("form", format!("The submitted form data cannot be parsed: {error}."))
        };
        let mut parts = multer::Multipart::new(stream::iter([Ok::<_, Infallible>(body)]), boundary);
        let mut text_bytes = 0;
        while let Some(part) = parts.next_field().await.map_err(broken)? {
            let key = part.name().unwrap_or_default().to_owned();
            let file_name = part.file_name().map(str::to_owned);
            let bytes = part.bytes().await.map_err(broken)?;
            text_bytes += key.len() + file_name.as_ref().map_or(bytes.len(), String::len);
            check_size(self.form.len() + self.files.len() + 1, text_bytes)?;
            match file_name {
                Some(name) => self.files.push((key, File { name, bytes })),
                None => self.form.push((key, utf8(bytes.into())?)),
            }
        }
        Ok(())
    }

    pub(crate) fn find(&self, key: &str) -> Option<&str> {
        find(&self.form, key).or_else(|| find(&self.query, key))
    }

    /// The field exactly as it was typed, or an empty string if it is absent.
    pub(crate) fn raw(&self, key: &str) -> &str {
        self.find(key).unwrap_or_default()
    }

    /// The field without surrounding white space, or an empty string if it is absent. [`NAMES`] and
    /// the cursor of a list are not trimmed. A cursor may end in a name, so with a trimmed cursor
    /// the next page would repeat rows.
    pub(crate) fn value(&self, key: &str) -> &str {
        if NAMES.contains(&key) || key == "cursor" { self.raw(key) } else { trim(self.raw(key)) }
    }

    /// The field's value, or `default` if the field is absent. A field that the visitor has emptied
    /// stays empty.
    pub(crate) fn value_or(&self, key: &str, default: impl ToString) -> String {
        self.find(key).map_or_else(|| default.to_string(), |_| self.value(key).to_owned())
    }

    /// Whether at least one of these fields is filled in.
    pub(crate) fn has_any(&self, keys: &[&str]) -> bool {
        keys.iter().any(|key| !self.value(key).is_empty())
    }

    /// The fields of the form that are neither empty nor [`INTERNAL`], with line breaks as they
    /// were typed. A browser posts each as CR LF.
    pub(crate) fn filled_in(&self) -> Vec<(&str, String)> {
        let is_internal = |key: &str| INTERNAL.contains(&key) || key.starts_with("was_");
        let fields = self.form.iter().filter(|(key, value)| !value.is_empty() && !is_internal(key));
        fields.map(|(key, value)| (key.as_str(), value.replace("\r\n", "\n"))).collect()
    }

    /// The first of the [`NAMES`] that has white space around it. The page points that out, since
    /// it may be a mistake.
    pub(crate) fn padded_name(&self) -> Option<&str> {
        NAMES.iter().map(|key| self.raw(key)).find(|name| trim(name) != *name)
    }

    pub(crate) fn required(&self, key: &str) -> Block<&str> {
        match self.value(key) {
            "" => Err(Failure::invalid(key, format!("`{key}` is required."))),
            value => Ok(value),
        }
    }

    /// Reads a whole number, or `None` from an empty field. It also accepts `1,234`, so that a
    /// number can be copied from a page.
    pub(crate) fn number(&self, key: &str) -> Block<Option<u64>> {
        let text = self.value(key);
        match text.replace(',', "").parse() {
            Ok(number) if !text.contains(',') || format::number(number) == text => Ok(Some(number)),
            _ if text.is_empty() => Ok(None),
            _ => {
                let detail = format!("`{key}` must be a whole number, not `{text:.64}`.");
                Err(Failure::invalid(key, detail))
            }
        }
    }

    /// The file that was uploaded in this field. If none was chosen, a browser sends a file without
    /// a name, which counts as none.
    pub(crate) fn file(&self, key: &str) -> Option<&File> {
        let (_, file) = self.files.iter().find(|(other, _)| other == key)?;
        (!file.name.is_empty()).then_some(file)
    }
}

/// Removes white space and byte order marks from both ends.
fn trim(text: &str) -> &str {
    text.trim_matches(|c: char| c.is_whitespace() || c == '\u{feff}')
}

/// Decodes a query or a URL-encoded form. Invalid UTF-8 is refused and not repaired, because a
/// repaired name would be the name of another lock.
pub(crate) fn decode(encoded: &[u8]) -> Block<Vec<(String, String)>> {
    let pairs = encoded.split(|byte| *byte == b'&').filter(|pair| !pair.is_empty());
    // Check the length first, so that the fields of an oversized text are not even counted.
    check_size(0, encoded.len())?;
    check_size(pairs.clone().count(), 0)?;
    let read = |text: &str| utf8(percent_decode(text.as_bytes()).collect());
    pairs
        .map(|pair| {
            let pair = utf8(pair.into())?.replace('+', " ");
            let (key, value) = pair.split_once('=').unwrap_or((&pair, ""));
            Ok((read(key)?, read(value)?))
        })
        .collect()
}

fn utf8(bytes: Vec<u8>) -> Block<String> {
    String::from_utf8(bytes).map_err(|error| {
        let shown = String::from_utf8_lossy(error.as_bytes());
        Failure::invalid("form", format!("The submitted text `{shown:.64}` is not UTF-8."))
    })
}

fn check_size(fields: usize, text_bytes: usize) -> Block<()> {
    if fields <= FIELDS_MAX && text_bytes <= TEXT_BYTES_MAX {
        return Ok(());
    }
    let kib = TEXT_BYTES_MAX >> 10;
    let detail = format!(
        "The submitted form is too large: the limit is {FIELDS_MAX} fields and {kib} KiB of text."
    );
    Err(Failure::new(413, Code::TooLarge, detail))
}
