//! Prints the policy world as a custom section. Appending it to a core module has the effect of
//! `wasm-tools component embed`.

use std::io::{self, Write};

fn main() -> io::Result<()> {
    let mut out = io::stdout();
    out.write_all(include_bytes!(concat!(env!("OUT_DIR"), "/section")))?;
    out.flush()
}
