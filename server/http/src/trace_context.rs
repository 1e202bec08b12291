//! Trace ids, which identify a request in logs and traces, and the W3C Trace Context headers
//! `traceparent` and `tracestate` that carry them between the client and the nodes.

use actix_web::http::header::HeaderValue;
use fastrand::Rng;
use std::cell::RefCell;
use std::fmt;

thread_local! {
    /// A fast generator that is seeded once for each thread. Ids must be unique but need not be
    /// secret, so a request makes no system call for one.
    static RANDOM: RefCell<Rng> = RefCell::new(getrandom::u64().map_or_else(|_| Rng::new(), Rng::with_seed));
}

/// The id of a trace. It is the caller's if the request has a valid `traceparent`, and otherwise
/// random.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TraceId(pub(crate) u128);

impl fmt::Display for TraceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl TraceId {
    pub(crate) fn random() -> Self {
        Self(u128::from(span_id()) << 64 | u128::from(span_id()))
    }
}

/// A random id. It is never 0, which the W3C format forbids.
pub(crate) fn span_id() -> u64 {
    RANDOM.with_borrow_mut(|random| random.u64(..)).max(1)
}

/// The length of a `tracestate` that the W3C recommendation asks a service to pass on.
const STATE_BYTES_MAX: usize = 512;
const STATE_MEMBERS_MAX: usize = 32;

/// Joins the `tracestate` headers into one value, without malformed members. If it is too long, the
/// oldest members, which are at the end, are dropped.
pub(crate) fn state(headers: &[&[u8]]) -> String {
    let members = headers.iter().flat_map(|header| header.split(|byte| *byte == b','));
    let members = members.filter_map(|member| std::str::from_utf8(member.trim_ascii()).ok());
    let legal =
        |member: &&str| member.contains('=') && member.bytes().all(|b| matches!(b, b' '..=b'~'));
    let mut bytes = 0;
    let kept = members.filter(legal).take(STATE_MEMBERS_MAX).take_while(|member| {
        bytes += member.len() + 1;
        bytes <= STATE_BYTES_MAX + 1
    });
    kept.collect::<Vec<_>>().join(",")
}

/// The content of a `traceparent`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TraceContext {
    pub(crate) trace: TraceId,
    pub(crate) span: u64,
    pub(crate) sampled: bool,
}

impl TraceContext {
    /// Starts a trace, which is sampled with the probability `ratio`.
    pub(crate) fn root(ratio: f64) -> Self {
        let sampled = RANDOM.with_borrow_mut(Rng::f64) < ratio;
        Self { trace: TraceId::random(), span: span_id(), sampled }
    }

    pub(crate) fn header(self) -> HeaderValue {
        let text = format!("00-{}-{:016x}-0{}", self.trace, self.span, u8::from(self.sampled));
        text.try_into().expect("hexadecimal digits are a legal header")
    }

    /// Parses a `traceparent` of the form `version-trace-parent-flags`. A version other than `00`
    /// may have further fields, which are ignored.
    pub(crate) fn parse(value: &[u8]) -> Option<Self> {
        let lower_hex = |part: &[u8]| part.iter().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
        let dashes = value.len() >= 55 && [2, 35, 52].iter().all(|&at| value[at] == b'-');
        if !dashes {
            return None;
        }
        let (version, trace, span, flags) =
            (&value[..2], &value[3..35], &value[36..52], &value[53..55]);
        let end = if version == b"00" {
            value.len() == 55
        } else {
            value.get(55).is_none_or(|b| *b == b'-')
        };
        let legal =
            [version, trace, span, flags].into_iter().all(lower_hex) && end && version != b"ff";
        let number = |part| u128::from_str_radix(std::str::from_utf8(part).ok()?, 16).ok();
        let (trace, span) = (TraceId(number(trace)?), u64::try_from(number(span)?).ok()?);
        let sampled = number(flags)? & 1 == 1;
        (legal && trace.0 != 0 && span != 0).then_some(Self { trace, span, sampled })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_callers_trace_is_taken_over() {
        let ids = "4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7";
        for (version, flags, passed) in
            [("00", "01", "01"), ("00", "02", "00"), ("01", "03-more", "01")]
        {
            let context = TraceContext::parse(format!("{version}-{ids}-{flags}").as_bytes());
            assert_eq!(context.expect("valid").header(), format!("00-{ids}-{passed}"));
        }
    }

    #[test]
    fn a_state_is_joined_and_loses_only_whole_members() {
        assert_eq!(state(&[b"a=1, b=2,,junk", b"c=\xff,d=\t4,e=5"]), "a=1,b=2,e=5");
        let long = format!("a={}", "x".repeat(506));
        assert_eq!(state(&[long.as_bytes(), b"b=2,c=3"]), format!("{long},b=2"));
        assert_eq!(state(&[&b"k=v"[..]; 40]), ["k=v"; 32].join(","));
    }

    #[test]
    fn new_traces_are_sampled_by_the_ratio() {
        for (ratio, expected) in [(0.0, 0..=0), (0.1, 700..=1_300), (1.0, 10_000..=10_000)] {
            let sampled = (0..10_000).filter(|_| TraceContext::root(ratio).sampled).count();
            assert!(expected.contains(&sampled), "{sampled} at {ratio}");
        }
    }

    #[test]
    fn anything_else_begins_a_new_one() {
        for value in [
            "",
            "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01x",
            "ff-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01",
            "00-00000000000000000000000000000000-00f067aa0ba902b7-01",
            "00-4bf92f3577b34da6a3ce929d0e0e4736-0000000000000000-01",
            "00-4BF92F3577B34DA6A3CE929D0E0E4736-00f067aa0ba902b7-01",
            "00_4bf92f3577b34da6a3ce929d0e0e4736_00f067aa0ba902b7_01",
        ] {
            assert_eq!(TraceContext::parse(value.as_bytes()), None, "{value}");
        }
        assert_ne!(TraceId::random(), TraceId::random());
        assert_eq!(TraceId::random().to_string().len(), 32);
    }
}
