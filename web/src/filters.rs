//! The askama filters that templates use, as in `{{ name|text }}`.
//!
//! A filter that returns `Safe` writes HTML, which askama does not escape again. Use such a filter
//! only between tags, and never inside an attribute.

#![allow(unreachable_pub, reason = "askama generates public items")]

use crate::zone::Zone;
use crate::{assets, format, link};
use askama::filters::Safe;
use askama::{Result, Values};
use leasehold_wire::api::Time;
use std::fmt::Display;

/// Converts a value behind any number of references to a `T`. Askama passes a value or a reference,
/// depending on the expression in the template, and a filter must accept both.
pub trait Is<T> {
    fn get(&self) -> T;
}

impl<T, V: Is<T>> Is<T> for &V {
    fn get(&self) -> T {
        V::get(self)
    }
}

macro_rules! is {
    ($($from:ty => $to:ty),+) => {
        $(impl Is<$to> for $from {
            fn get(&self) -> $to {
                *self as $to
            }
        })+
    };
}

is!(u32 => u64, u64 => u64, usize => u64, Time => Time);

/// Text that a user chose, such as a name. It is escaped, and its invisible characters are shown.
#[askama::filter_fn]
pub fn text(value: impl Display, _: &dyn Values) -> Result<Safe<String>> {
    Ok(Safe(crate::text::html(&value.to_string())))
}

/// The name of a lock, shown as by `text`, but with a possible line break after each slash.
#[askama::filter_fn]
pub fn path(value: impl Display, _: &dyn Values) -> Result<Safe<String>> {
    let html = crate::text::html(&value.to_string());
    // The first replacement also hits closing tags, and the second repairs them. A `<` in the name
    // is escaped, so every `</` belongs to a closing tag.
    Ok(Safe(html.replace('/', "/<wbr>").replace("</<wbr>", "</")))
}

/// Text that a user chose, for a title or an attribute. Its invisible characters are shown without
/// markup.
#[askama::filter_fn]
pub fn plain(value: impl Display, _: &dyn Values) -> Result<String> {
    Ok(crate::text::plain(&value.to_string()))
}

/// A sentence in which backticks enclose code.
#[askama::filter_fn]
pub fn prose(value: impl Display, _: &dyn Values) -> Result<Safe<String>> {
    Ok(Safe(crate::text::prose(&value.to_string())))
}

/// Source code or JSON, for a `pre` element.
#[askama::filter_fn]
pub fn source(value: impl Display, _: &dyn Values) -> Result<Safe<String>> {
    Ok(Safe(crate::text::code(&value.to_string())))
}

/// Percent-encodes a value for a link.
#[askama::filter_fn]
pub fn url(value: impl Display, _: &dyn Values) -> Result<String> {
    Ok(link::segment(value))
}

/// Hashes any text to a part of an element's id. The id is the same at every refresh, so `app.js`
/// can match the old element with the new one.
#[askama::filter_fn]
pub fn id(value: impl Display, _: &dyn Values) -> Result<String> {
    Ok(assets::digest(value.to_string()))
}

#[askama::filter_fn]
pub fn number(value: impl Is<u64>, _: &dyn Values) -> Result<String> {
    Ok(format::number(value.get()))
}

/// A number with its noun, as in `2 locks`.
#[askama::filter_fn]
pub fn count(value: impl Is<u64>, _: &dyn Values, noun: &str) -> Result<String> {
    Ok(format::count(value.get(), noun))
}

#[askama::filter_fn]
pub fn duration(ms: impl Is<u64>, _: &dyn Values) -> Result<String> {
    Ok(format::duration(ms.get()))
}

#[askama::filter_fn]
pub fn micros(value: impl Is<u64>, _: &dyn Values) -> Result<String> {
    Ok(format::micros(value.get()))
}

#[askama::filter_fn]
pub fn bytes(value: impl Is<u64>, _: &dyn Values) -> Result<String> {
    Ok(format::bytes(value.get()))
}

/// The date and the time of day.
#[askama::filter_fn]
pub fn time(at: impl Is<Time>, _: &dyn Values, zone: &Zone) -> Result<Safe<String>> {
    Ok(time_element(at.get(), &format::time(zone.local(at.get()))))
}

/// The time of day alone.
#[askama::filter_fn]
pub fn clock(at: impl Is<Time>, _: &dyn Values, zone: &Zone) -> Result<Safe<String>> {
    Ok(time_element(at.get(), &format::clock(zone.local(at.get()))))
}

/// The time of day, with the date unless that is today's.
#[askama::filter_fn]
pub fn when(at: impl Is<Time>, _: &dyn Values, zone: &Zone, now: &Time) -> Result<Safe<String>> {
    Ok(time_element(at.get(), &format::when(zone.local(at.get()), zone.local(*now))))
}

/// The time that has passed since `at`, as in `3 min`.
#[askama::filter_fn]
pub fn since(at: impl Is<Time>, _: &dyn Values, now: &Time) -> Result<Safe<String>> {
    Ok(time_element(at.get(), &age(at.get(), *now)))
}

#[askama::filter_fn]
pub fn ago(at: impl Is<Time>, _: &dyn Values, now: &Time) -> Result<Safe<String>> {
    Ok(time_element(at.get(), &(age(at.get(), *now) + " ago")))
}

/// The time from `at` to `now`, as HTML. It shows no milliseconds, because the two times may come
/// from the clocks of different nodes.
fn age(at: Time, now: Time) -> String {
    match now.0.saturating_sub(at.0) {
        ..1_000 => "&lt;1 s".to_owned(),
        ms => format::duration(ms),
    }
}

fn time_element(at: Time, shown: &str) -> Safe<String> {
    Safe(format!("<time datetime=\"{at}\" title=\"{at}\">{shown}</time>"))
}
