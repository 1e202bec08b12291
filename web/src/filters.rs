//! The filters of templates. Those that return `Safe` write markup and belong between tags.

#![allow(unreachable_pub, reason = "askama generates public items")]

use crate::zone::Zone;
use crate::{assets, format, link};
use askama::filters::Safe;
use askama::{Result, Values};
use leasehold_wire::api::Time;
use std::fmt::Display;

/// A `T` behind any number of references, as templates pass it.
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

#[askama::filter_fn]
pub fn text(value: impl Display, _: &dyn Values) -> Result<Safe<String>> {
    Ok(Safe(crate::text::html(&value.to_string())))
}

/// The name of a lock, which may break after each slash.
#[askama::filter_fn]
pub fn path(value: impl Display, _: &dyn Values) -> Result<Safe<String>> {
    let html = crate::text::html(&value.to_string());
    // A `<` of the name is escaped, so each `</` belongs to a closing tag.
    Ok(Safe(html.replace('/', "/<wbr>").replace("</<wbr>", "</")))
}

#[askama::filter_fn]
pub fn plain(value: impl Display, _: &dyn Values) -> Result<String> {
    Ok(crate::text::plain(&value.to_string()))
}

#[askama::filter_fn]
pub fn prose(value: impl Display, _: &dyn Values) -> Result<Safe<String>> {
    Ok(Safe(crate::text::prose(&value.to_string())))
}

#[askama::filter_fn]
pub fn source(value: impl Display, _: &dyn Values) -> Result<Safe<String>> {
    Ok(Safe(crate::text::code(&value.to_string())))
}

#[askama::filter_fn]
pub fn url(value: impl Display, _: &dyn Values) -> Result<String> {
    Ok(link::segment(value))
}

/// A stable part of an element's id.
#[askama::filter_fn]
pub fn id(value: impl Display, _: &dyn Values) -> Result<String> {
    Ok(assets::digest(value.to_string()))
}

#[askama::filter_fn]
pub fn number(value: impl Is<u64>, _: &dyn Values) -> Result<String> {
    Ok(format::number(value.get()))
}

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

#[askama::filter_fn]
pub fn time(at: impl Is<Time>, _: &dyn Values, zone: &Zone) -> Result<Safe<String>> {
    Ok(time_element(at.get(), &format::time(zone.local(at.get()))))
}

#[askama::filter_fn]
pub fn clock(at: impl Is<Time>, _: &dyn Values, zone: &Zone) -> Result<Safe<String>> {
    Ok(time_element(at.get(), &format::clock(zone.local(at.get()))))
}

/// The time of day, with the date unless that is today's.
#[askama::filter_fn]
pub fn when(at: impl Is<Time>, _: &dyn Values, zone: &Zone, now: &Time) -> Result<Safe<String>> {
    Ok(time_element(at.get(), &format::when(zone.local(at.get()), zone.local(*now))))
}

#[askama::filter_fn]
pub fn since(at: impl Is<Time>, _: &dyn Values, now: &Time) -> Result<Safe<String>> {
    Ok(time_element(at.get(), &age(at.get(), *now)))
}

#[askama::filter_fn]
pub fn ago(at: impl Is<Time>, _: &dyn Values, now: &Time) -> Result<Safe<String>> {
    Ok(time_element(at.get(), &(age(at.get(), *now) + " ago")))
}

/// In whole seconds: the two times may come from the clocks of two nodes.
fn age(at: Time, now: Time) -> String {
    match now.0.saturating_sub(at.0) {
        ..1_000 => "&lt;1 s".to_owned(),
        ms => format::duration(ms),
    }
}

fn time_element(at: Time, shown: &str) -> Safe<String> {
    Safe(format!("<time datetime=\"{at}\" title=\"{at}\">{shown}</time>"))
}
