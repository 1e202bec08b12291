//! Reassembles the bodies of forwarded requests and their answers, which arrive in parts, within a
//! memory budget.
//!
//! A follower forwards its clients' requests to the leader over one connection, called a *session*.
//! The parts of different bodies may interleave there, so each part carries the id of its request.
//! The first part also has the message's *head*, such as the headers, and the size of the whole
//! body.

use super::session::{BODY_BYTES_MAX, FORWARDED_MAX};
use crate::codec::SessionMessage;
use crate::forwarded::{Forwarded, ForwardedAnswer};
use bytes::{Bytes, BytesMut};
use prometheus::IntGauge;
use std::cmp::Ordering;
use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The most bytes of messages, heads included, that one end of a session holds in memory. A message
/// counts from the arrival of its first part until its handler is done. The budget is twice the
/// largest body, and fits thousands of typical messages.
pub(super) const SESSION_BYTES_MAX: u64 = 64 << 20;
/// The most memory that is allocated for a body on the strength of its announced size. The buffer
/// of a larger body grows as its parts arrive.
const AT_FIRST_MAX: u64 = 1 << 20;

/// A message with its complete body.
pub(super) enum Assembled {
    Request(u64, Forwarded, Reservation),
    Answer(u64, ForwardedAnswer),
    HangUp(u64),
    /// The message exceeded the budget and was dropped.
    NoRoom(u64),
}

/// Bodies that are still arriving, at one end of a session.
pub(super) struct Bodies {
    arriving: HashMap<u64, Arriving>,
    room: Room,
}

struct Arriving {
    head: Head,
    body: BytesMut,
    body_bytes: u64,
    reservation: Reservation,
}

enum Head {
    Request(Forwarded),
    Answer(ForwardedAnswer),
}

/// Counts how many bytes of [`SESSION_BYTES_MAX`] a session's messages take now.
#[derive(Debug, Clone, Default)]
pub(super) struct Room {
    taken: Arc<AtomicU64>,
    gauge: Option<IntGauge>,
}

/// One message's share of the budget, released on drop.
#[derive(Debug)]
pub(super) struct Reservation {
    room: Room,
    bytes: u64,
}

pub(super) fn protocol_violation() -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        "the peer sent an unexpected message on the connection for forwarded requests",
    )
}

impl Bodies {
    /// Starts with an empty budget. `gauge`, if given, is kept up to date with the reserved bytes.
    pub(super) fn new(gauge: Option<IntGauge>) -> Self {
        Self { arriving: HashMap::new(), room: Room { taken: Arc::default(), gauge } }
    }

    /// Adds a frame of size `bytes`. Returns the message that it completes, if any.
    pub(super) fn take(
        &mut self,
        decoded: SessionMessage,
        bytes: u64,
    ) -> io::Result<Option<Assembled>> {
        match decoded {
            SessionMessage::Beat => Ok(None),
            SessionMessage::HangUp { id } => {
                self.arriving.remove(&id);
                Ok(Some(Assembled::HangUp(id)))
            }
            SessionMessage::Request { id, mut request, body_bytes } => {
                let part = std::mem::take(&mut request.body);
                self.begin(id, Head::Request(request), &part, body_bytes, bytes)
            }
            SessionMessage::Answer { id, mut answer, body_bytes } => {
                let part = std::mem::take(&mut answer.body);
                self.begin(id, Head::Answer(answer), &part, body_bytes, bytes)
            }
            SessionMessage::Part { id, part } => self.add_part(id, &part),
        }
    }

    fn begin(
        &mut self,
        id: u64,
        head: Head,
        part: &[u8],
        body_bytes: u64,
        bytes: u64,
    ) -> io::Result<Option<Assembled>> {
        let missing = body_bytes.checked_sub(part.len() as u64).ok_or_else(protocol_violation)?;
        if body_bytes > BODY_BYTES_MAX || self.arriving.contains_key(&id) {
            return Err(protocol_violation());
        }
        let reservation = self.room.take(bytes + missing);
        let Some(reservation) = reservation.filter(|_| self.arriving.len() < FORWARDED_MAX) else {
            return Ok(Some(Assembled::NoRoom(id)));
        };
        if missing == 0 {
            return Ok(Some(head.with(id, Bytes::copy_from_slice(part), reservation)));
        }
        let mut body = BytesMut::with_capacity(body_bytes.min(AT_FIRST_MAX) as usize);
        body.extend_from_slice(part);
        self.arriving.insert(id, Arriving { head, body, body_bytes, reservation });
        Ok(None)
    }

    fn add_part(&mut self, id: u64, part: &[u8]) -> io::Result<Option<Assembled>> {
        // Parts of a cancelled or refused message may still arrive.
        let Some(arriving) = self.arriving.get_mut(&id) else { return Ok(None) };
        arriving.body.extend_from_slice(part);
        match (arriving.body.len() as u64).cmp(&arriving.body_bytes) {
            Ordering::Less => Ok(None),
            Ordering::Greater => Err(protocol_violation()),
            Ordering::Equal => Ok(self.arriving.remove(&id).map(|whole| {
                let Arriving { head, body, reservation, .. } = whole;
                head.with(id, body.freeze(), reservation)
            })),
        }
    }
}

impl Head {
    fn with(self, id: u64, body: Bytes, reservation: Reservation) -> Assembled {
        match self {
            Self::Request(request) => {
                Assembled::Request(id, Forwarded { body, ..request }, reservation)
            }
            // An answer is delivered at once, so its reservation ends here.
            Self::Answer(answer) => Assembled::Answer(id, ForwardedAnswer { body, ..answer }),
        }
    }
}

impl Room {
    /// Reserves `bytes` of the budget until the result is dropped. Returns `None` if they do not
    /// fit.
    pub(super) fn take(&self, bytes: u64) -> Option<Reservation> {
        let taken = self.taken.fetch_add(bytes, Relaxed);
        if let Some(gauge) = &self.gauge {
            gauge.add(bytes as i64);
        }
        let reservation = Reservation { room: self.clone(), bytes };
        (taken + bytes <= SESSION_BYTES_MAX).then_some(reservation)
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.room.taken.fetch_sub(self.bytes, Relaxed);
        if let Some(gauge) = &self.room.gauge {
            gauge.sub(self.bytes as i64);
        }
    }
}
