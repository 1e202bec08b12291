//! All that is cheap to enumerate of what may happen to a stopped node's directory.

use crate::Files;

const FILES: [&str; 5] = ["format", "log.wal", "watermark", "state.redb", "history.redb"];
const BLOCK: usize = 4 << 10;
/// The log keeps this many entries below its snapshot.
const KEPT: usize = 1_000;

/// What happens to a file, or to a frame of the log.
#[derive(Debug, Clone, Copy)]
pub enum Harm {
    /// It is gone.
    Delete(&'static str),
    /// Its second half is gone.
    Cut(&'static str),
    /// It is an older one.
    Older(&'static str),
    /// It is another node's.
    Strangers(&'static str),
    /// A bit flips in the first block, where each file has its header.
    FlipHeader(&'static str),
    /// A bit flips in its entries.
    FlipBody(Frame),
    /// A bit flips in its tag.
    FlipTag(Frame),
    /// The block with its end is zeroed.
    ZeroBlock(Frame),
    /// It is zeroed, and all after it.
    ZeroFrom(Frame),
    /// Every file is an older one.
    PutBack,
}

/// A place in the log.
#[derive(Debug, Clone, Copy)]
pub enum Frame {
    /// The oldest that the log must keep.
    First,
    /// Half-way.
    Middle,
    /// The newest.
    Last,
}

/// All harms but `PutBack`, which only a member with a witness survives.
pub fn all() -> Vec<Harm> {
    let of_files = [Harm::Delete, Harm::Cut, Harm::Older, Harm::Strangers, Harm::FlipHeader];
    let of_frames = [Harm::FlipBody, Harm::FlipTag, Harm::ZeroBlock, Harm::ZeroFrom];
    let frames = [Frame::First, Frame::Middle, Frame::Last];
    let files = of_files.into_iter().flat_map(|harm| FILES.map(harm));
    files.chain(of_frames.into_iter().flat_map(|harm| frames.map(harm))).collect()
}

impl Harm {
    /// Changes `files`.
    pub fn inflict(self, files: &mut Files, older: &Files, strangers: &Files) {
        let frames = files.frames();
        let place = |frame| {
            let back = match frame {
                Frame::First => KEPT.min(frames.len()),
                Frame::Middle => (KEPT / 2).min(frames.len().div_ceil(2)),
                Frame::Last => 1,
            };
            frames[frames.len() - back].clone()
        };
        match self {
            Self::Delete(name) => drop(files.0.remove(name)),
            Self::Cut(name) => {
                let half = files.file(name).len() / 2;
                files.file(name).truncate(half);
            }
            Self::Older(name) => files.take(name, older),
            Self::Strangers(name) => files.take(name, strangers),
            Self::FlipHeader(name) => files.file(name)[20] ^= 4,
            Self::FlipBody(frame) => files.file("log.wal")[place(frame).end - 1] ^= 1,
            Self::FlipTag(frame) => files.file("log.wal")[place(frame).start] ^= 8,
            Self::ZeroBlock(frame) => {
                let block = (place(frame).end - 1) / BLOCK * BLOCK;
                files.file("log.wal")[block..block + BLOCK].fill(0);
            }
            Self::ZeroFrom(frame) => files.file("log.wal")[place(frame).start..].fill(0),
            Self::PutBack => files.clone_from(older),
        }
    }
}
