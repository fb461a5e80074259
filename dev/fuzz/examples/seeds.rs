//! Writes the seeds into a folder for each target: `cargo run -p fuzz-targets --example seeds -- dev/fuzz/corpus`.

use std::path::PathBuf;

fn main() -> std::io::Result<()> {
    let corpus = std::env::args_os()
        .nth(1)
        .map_or_else(|| PathBuf::from("dev/fuzz/corpus"), PathBuf::from);
    for target in fuzz_targets::seeds::TARGETS {
        let folder = corpus.join(target);
        std::fs::create_dir_all(&folder)?;
        for (number, seed) in fuzz_targets::seeds::of(target).iter().enumerate() {
            std::fs::write(folder.join(format!("seed-{number}")), seed)?;
        }
    }
    Ok(())
}
