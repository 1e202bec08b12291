//! Encodes the world. As a build script it shares its large dependencies with the SDK's macro.

use std::{env, error::Error, fs, path::Path};

use wit_component::{StringEncoding, embed_component_metadata};

const WIT: &str = "../../wit/policy.wit";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={WIT}");
    let mut resolve = wit_parser::Resolve::default();
    let package = resolve.push_file(WIT)?;
    let world = resolve.select_world(&[package], Some("policy"))?;
    let mut section = Vec::new();
    embed_component_metadata(&mut section, &resolve, world, StringEncoding::UTF8)?;
    Ok(fs::write(Path::new(&env::var("OUT_DIR")?).join("section"), section)?)
}
