//! Encodes the messages of a *session*: the connection over which a follower forwards its clients'
//! requests to the leader, and gets the answers.
//!
//! Many requests share one session, so every message except the heartbeat carries the id of its
//! request.
//!
//! These messages have the same envelope as all others between peers. A large body follows in
//! parts, which may interleave with the messages of other requests.

use super::DecodeError;
use super::peer::{MESSAGE, message, open, read_all, read_head};
use crate::forwarded::{Forwarded, ForwardedAnswer};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::time::Duration;

/// The most bytes of a body that one message carries.
const PART_BYTES: usize = 128 << 10;

/// One message of a session.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum SessionMessage {
    /// A request with the first part of its body and the body's total length.
    Request { id: u64, request: Forwarded, body_bytes: u64 },
    /// An answer with the first part of its body and the body's total length.
    Answer { id: u64, answer: ForwardedAnswer, body_bytes: u64 },
    /// The next part of a body.
    Part { id: u64, part: Bytes },
    /// The client of this request disconnected.
    HangUp { id: u64 },
    /// The session's heartbeat.
    Beat,
}

type SentHeaders<'a> = Vec<(&'a str, &'a [u8])>;

#[derive(Serialize, Deserialize)]
struct SentRequest<'a> {
    id: u64,
    method: &'a str,
    target: &'a str,
    #[serde(borrow)]
    headers: SentHeaders<'a>,
    principal: &'a str,
    role: &'a str,
    source: Option<SocketAddr>,
    /// The time since the first node received the request.
    elapsed_us: u64,
    /// The time left until the client's deadline, if it has set one.
    remaining_us: Option<u64>,
    body_bytes: u64,
}

#[derive(Serialize, Deserialize)]
struct SentAnswer<'a> {
    id: u64,
    status: u16,
    #[serde(borrow)]
    headers: SentHeaders<'a>,
    body_bytes: u64,
}

const REQUEST: u8 = 10;
const ANSWER: u8 = 11;
const PART: u8 = 12;
const HANG_UP: u8 = 13;
const BEAT: u8 = 14;

/// Splits a request into messages.
pub(crate) fn encode_request(id: u64, request: &Forwarded) -> impl Iterator<Item = Vec<u8>> {
    let sent = SentRequest {
        id,
        method: &request.method,
        target: &request.target,
        headers: headers_out(&request.headers),
        principal: &request.principal,
        role: &request.role,
        source: request.source,
        elapsed_us: micros(request.elapsed),
        remaining_us: request.remaining.map(micros),
        body_bytes: request.body.len() as u64,
    };
    let (first, rest) = split_body(&request.body);
    std::iter::once(message(REQUEST, &sent, first)).chain(parts(id, rest))
}

/// Splits an answer into messages.
pub(crate) fn encode_answer(id: u64, answer: &ForwardedAnswer) -> impl Iterator<Item = Vec<u8>> {
    let sent = SentAnswer {
        id,
        status: answer.status,
        headers: headers_out(&answer.headers),
        body_bytes: answer.body.len() as u64,
    };
    let (first, rest) = split_body(&answer.body);
    std::iter::once(message(ANSWER, &sent, first)).chain(parts(id, rest))
}

pub(crate) fn encode_hang_up(id: u64) -> Vec<u8> {
    message(HANG_UP, &id, &[])
}

pub(crate) fn encode_beat() -> Vec<u8> {
    message(BEAT, &(), &[])
}

/// Decodes one message of a session. The body in the result shares the allocation of `bytes`, so a
/// caller that keeps the body should copy it, or the whole buffer stays in memory.
pub(crate) fn decode_session_message(bytes: &Bytes) -> Result<SessionMessage, DecodeError> {
    let (kind, rest) = open(bytes)?;
    Ok(match kind {
        REQUEST => {
            let (sent, part): (SentRequest<'_>, _) = read_head(rest)?;
            let body_bytes = sent.body_bytes;
            let request = request_in(&sent, bytes.slice_ref(part.rest));
            SessionMessage::Request { id: sent.id, request, body_bytes }
        }
        ANSWER => {
            let (sent, part): (SentAnswer<'_>, _) = read_head(rest)?;
            let answer = ForwardedAnswer {
                status: sent.status,
                headers: headers_in(&sent.headers),
                body: bytes.slice_ref(part.rest),
            };
            SessionMessage::Answer { id: sent.id, answer, body_bytes: sent.body_bytes }
        }
        PART => {
            let (id, part) = read_head(rest)?;
            SessionMessage::Part { id, part: bytes.slice_ref(part.rest) }
        }
        HANG_UP => SessionMessage::HangUp { id: read_all(rest)? },
        BEAT => read_all(rest).map(|()| SessionMessage::Beat)?,
        _ => return Err(DecodeError::Unused { what: MESSAGE.what }),
    })
}

fn split_body(body: &[u8]) -> (&[u8], &[u8]) {
    body.split_at(body.len().min(PART_BYTES))
}

fn parts(id: u64, rest: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    let parts: Vec<_> = rest.chunks(PART_BYTES).map(|part| message(PART, &id, part)).collect();
    parts.into_iter()
}

fn request_in(sent: &SentRequest<'_>, body: Bytes) -> Forwarded {
    Forwarded {
        method: sent.method.to_owned(),
        target: sent.target.to_owned(),
        headers: headers_in(&sent.headers),
        body,
        principal: sent.principal.to_owned(),
        role: sent.role.to_owned(),
        source: sent.source,
        elapsed: Duration::from_micros(sent.elapsed_us),
        remaining: sent.remaining_us.map(Duration::from_micros),
    }
}

fn headers_out(headers: &[(String, Vec<u8>)]) -> SentHeaders<'_> {
    headers.iter().map(|(name, value)| (name.as_str(), value.as_slice())).collect()
}

fn headers_in(sent: &SentHeaders<'_>) -> Vec<(String, Vec<u8>)> {
    sent.iter().map(|(name, value)| ((*name).to_owned(), value.to_vec())).collect()
}

/// Converts to microseconds. It rounds down, so that a request's wait is never overstated.
fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(body: Vec<u8>) -> Forwarded {
        Forwarded {
            method: "POST".to_owned(),
            target: "/v1/acquire-lock?x=%2F".to_owned(),
            headers: vec![("if-match".to_owned(), b"\"7\"".to_vec())],
            body: Bytes::from(body),
            principal: "anonymous".to_owned(),
            role: "admin".to_owned(),
            source: Some(([10, 0, 0, 7], 4_711).into()),
            elapsed: Duration::from_micros(1_500),
            remaining: Some(Duration::from_secs(60)),
        }
    }

    fn decode(bytes: &[u8]) -> Result<SessionMessage, DecodeError> {
        decode_session_message(&Bytes::copy_from_slice(bytes))
    }

    fn reassemble(messages: impl Iterator<Item = Vec<u8>>) -> (Forwarded, u64, usize) {
        let mut messages = messages.map(|bytes| decode(&bytes).expect("just encoded"));
        let Some(SessionMessage::Request { id: 9, mut request, body_bytes }) = messages.next()
        else {
            panic!("the first is the head");
        };
        let mut body = request.body.to_vec();
        let mut parts = 0;
        for next in messages {
            let SessionMessage::Part { id: 9, part } = next else { panic!("parts follow") };
            body.extend_from_slice(&part);
            parts += 1;
        }
        request.body = Bytes::from(body);
        (request, body_bytes, parts)
    }

    #[test]
    fn a_request_is_put_together_as_it_was_cut() {
        for (length, parts) in [(0, 0), (1, 0), (PART_BYTES, 0), (PART_BYTES + 1, 1), (600_000, 4)]
        {
            let whole = request((0..length).map(|n| n as u8).collect());
            let (read, body_bytes, seen) = reassemble(encode_request(9, &whole));
            assert_eq!((read == whole, body_bytes, seen), (true, length as u64, parts), "{length}");
        }
    }

    #[test]
    fn what_is_cut_short_or_altered_has_no_meaning() {
        let bytes = encode_request(9, &request(b"{}".to_vec())).next().expect("a message");
        for end in 0..bytes.len() {
            assert!(decode(&bytes[..end]).is_err(), "{end}");
        }
        for at in 0..bytes.len() {
            let mut altered = bytes.clone();
            altered[at] ^= 0x40;
            assert!(decode(&altered).is_err(), "{at}");
        }
        assert_eq!(decode(&encode_beat()).expect("just encoded"), SessionMessage::Beat);
        let hang_up = decode(&encode_hang_up(3)).expect("just encoded");
        assert_eq!(hang_up, SessionMessage::HangUp { id: 3 });
    }
}
