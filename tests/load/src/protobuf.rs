//! Writes and reads gRPC messages, as far as etcd's need it.

use bytes::{BufMut as _, Bytes, BytesMut};

/// A message starts with a compression flag and a length.
pub(crate) const PREFIX: usize = 5;

pub(crate) fn message(fill: impl FnOnce(&mut BytesMut)) -> Bytes {
    let mut out = BytesMut::zeroed(PREFIX);
    fill(&mut out);
    let len = (out.len() - PREFIX) as u32;
    out[1..PREFIX].copy_from_slice(&len.to_be_bytes());
    out.freeze()
}

fn varint(out: &mut BytesMut, mut value: u64) {
    while value >= 0x80 {
        out.put_u8(value as u8 | 0x80);
        value >>= 7;
    }
    out.put_u8(value as u8);
}

pub(crate) fn number(out: &mut BytesMut, field: u64, value: u64) {
    varint(out, field << 3);
    varint(out, value);
}

pub(crate) fn bytes(out: &mut BytesMut, field: u64, value: &[u8]) {
    varint(out, field << 3 | 2);
    varint(out, value.len() as u64);
    out.extend_from_slice(value);
}

pub(crate) fn nested(out: &mut BytesMut, field: u64, fill: impl FnOnce(&mut BytesMut)) {
    let mut inner = BytesMut::with_capacity(64);
    fill(&mut inner);
    bytes(out, field, &inner);
}

fn read_varint(bytes: &[u8], at: &mut usize) -> Option<u64> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let byte = *bytes.get(*at)?;
        *at += 1;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

enum Found {
    Number(u64),
    Bytes(Bytes),
}

/// The first value of a top-level field. Supports only varints and bytes.
fn find(message: &Bytes, wanted: u64) -> Option<Found> {
    let mut at = 0;
    while at < message.len() {
        let tag = read_varint(message, &mut at)?;
        let value = read_varint(message, &mut at)?;
        let found = match tag & 7 {
            0 => Found::Number(value),
            2 => {
                let start = at;
                at += value as usize;
                (at <= message.len()).then(|| Found::Bytes(message.slice(start..at)))?
            }
            _ => return None,
        };
        if tag >> 3 == wanted {
            return Some(found);
        }
    }
    None
}

pub(crate) fn find_number(message: &Bytes, field: u64) -> Option<u64> {
    match find(message, field)? {
        Found::Number(value) => Some(value),
        Found::Bytes(_) => None,
    }
}

pub(crate) fn find_bytes(message: &Bytes, field: u64) -> Option<Bytes> {
    match find(message, field)? {
        Found::Bytes(value) => Some(value),
        Found::Number(_) => None,
    }
}
