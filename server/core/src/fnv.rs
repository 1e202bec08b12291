//! Hashes that are the same on every build and machine, which `std`'s hasher does not promise.

const PRIME: u64 = 0x0000_0100_0000_01b3;

/// FNV-1a, 64 bits.
pub(crate) struct Fnv(pub(crate) u64);

impl Fnv {
    pub(crate) fn new() -> Self {
        Self(0xcbf2_9ce4_8422_2325)
    }

    pub(crate) fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        for byte in bytes {
            self.0 = (self.0 ^ u64::from(*byte)).wrapping_mul(PRIME);
        }
        self
    }

    pub(crate) fn number(&mut self, number: u64) -> &mut Self {
        self.bytes(&number.to_le_bytes())
    }

    pub(crate) fn text(&mut self, text: &str) -> &mut Self {
        self.number(text.len() as u64).bytes(text.as_bytes())
    }
}

/// A 128-bit hash for digests, made of two 64-bit lanes in the style of FNV-1a with different start
/// values.
pub(crate) struct Digest {
    low: u64,
    high: u64,
}

impl Digest {
    pub(crate) fn new() -> Self {
        Self { low: 0xcbf2_9ce4_8422_2325, high: 0x6c62_272e_07bb_0142 }
    }

    pub(crate) fn finish(&self) -> u128 {
        (u128::from(self.high) << 64) | u128::from(self.low)
    }

    /// Mixes eight bytes into the digest at once. Plain FNV takes one byte at a time; with whole
    /// words, a million rows are digested in well under a second.
    pub(crate) fn word(&mut self, word: u64) -> &mut Self {
        self.low = (self.low ^ word).wrapping_mul(PRIME).rotate_left(23);
        self.high = (self.high ^ word.rotate_left(32))
            .wrapping_mul(PRIME ^ 0x9e37_79b9_7f4a_7c14)
            .rotate_left(29);
        self
    }

    pub(crate) fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.word(bytes.len() as u64);
        for piece in bytes.chunks(8) {
            let mut word = [0u8; 8];
            word[..piece.len()].copy_from_slice(piece);
            self.word(u64::from_le_bytes(word));
        }
        self
    }
}
