//! Generates messages, services and their JSON form from the `.proto` files.
//! Requires `protoc`, as the etcd client crate does.

use std::error::Error;
use std::path::{Path, PathBuf};

const FILES: [&str; 6] = [
    "mvcc.proto",
    "auth.proto",
    "rpc.proto",
    "lock.proto",
    "election.proto",
    "health.proto",
];

/// File name of the compiled descriptors in `OUT_DIR`. `lib.rs` includes it.
const DESCRIPTORS: &str = "descriptors.bin";

fn main() -> Result<(), Box<dyn Error>> {
    let root = Path::new("proto");
    println!("cargo:rerun-if-changed={}", root.display());
    let out = PathBuf::from(std::env::var_os("OUT_DIR").ok_or("OUT_DIR is not set")?);
    let descriptors = out.join(DESCRIPTORS);

    tonic_prost_build::configure()
        .bytes(".")
        .file_descriptor_set_path(&descriptors)
        .compile_protos(&FILES.map(|file| root.join(file)), &[root.to_owned()])?;

    pbjson_build::Builder::new()
        .register_descriptors(&std::fs::read(descriptors)?)?
        .preserve_proto_field_names()
        .ignore_unknown_fields()
        .build(&["."])?;
    Ok(())
}
