//! Generates random secrets, hashes them, and converts bytes to and from hexadecimal text.

use ring::rand::{SecureRandom as _, SystemRandom};

/// Random bytes from the kernel.
#[must_use]
pub fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).expect("the kernel has randomness");
    bytes
}

/// A new bearer secret of 256 random bits. The prefix `lhs_` lets secret scanners recognise one
/// that has leaked.
#[must_use]
pub fn new_bearer() -> String {
    format!("lhs_{}", to_hex(&random::<32>()))
}

/// The SHA-256 of some bytes. A secret of 256 random bits needs no slower hash.
#[must_use]
pub fn sha256(bytes: &[u8]) -> [u8; 32] {
    let digest = ring::digest::digest(&ring::digest::SHA256, bytes);
    digest.as_ref().try_into().expect("SHA-256 has 32 bytes")
}

/// Encodes bytes as hexadecimal digits, in lower case.
#[must_use]
pub fn to_hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Decodes hexadecimal digits, in upper or lower case. `None` unless they make exactly `N` bytes.
#[must_use]
pub fn from_hex<const N: usize>(text: &str) -> Option<[u8; N]> {
    let digit = |byte: u8| char::from(byte).to_digit(16);
    let pairs = text.as_bytes().chunks(2);
    let bytes = pairs.map(|pair| Some((digit(pair[0])? << 4 | digit(*pair.get(1)?)?) as u8));
    bytes.collect::<Option<Vec<_>>>()?.try_into().ok()
}
