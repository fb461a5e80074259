//! The program behind `make demo`.
//! The steps are in `lib.rs`.

use std::process::ExitCode;

fn main() -> ExitCode {
    ExitCode::from(demo::run(std::env::args_os()))
}
