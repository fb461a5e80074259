//! `confd lint --additions`: sets up each proxy that a folder has files for, without starting it, and has confd check them.
//! It takes no lock and uses no file or port of a running proxy.

use std::fs;
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::process::ExitCode;

use agent::Failure;
use confd::Config;
use confd::cli::verb::additions;

use crate::ports::Listen;
use crate::proxy::{NAME, Proxy, ProxyOptions};
use crate::requests::Requests;
use crate::setup::{choose_program, plain_front};
use crate::traffic;

/// Prints the findings, and fails if one is a fault.
pub async fn lint_additions(
    options: &ProxyOptions,
    config: &Config,
    folder: &Path,
) -> Result<ExitCode, Failure> {
    let wanted = options
        .proxy
        .as_ref()
        .map_or(&Proxy::ALL[..], std::slice::from_ref);
    let found = Vec::from_iter(wanted.iter().filter(|one| folder.join(one.name()).is_dir()));
    if found.is_empty() {
        let names = Vec::from_iter(wanted.iter().map(|one| one.name())).join(" or ");
        return Err(
            Failure::new(format!("{} has no subfolder {names}", folder.display()))
                .hint("name a folder like that of --proxy-include"),
        );
    }
    let mut status = ExitCode::SUCCESS;
    for &proxy in found {
        let scratch = std::env::temp_dir().join(format!("muster-lint-{}", std::process::id()));
        let created = fs::DirBuilder::new().mode(0o700).create(&scratch);
        created.map_err(|error| Failure::new(format!("create {}: {error}", scratch.display())))?;
        let passes = lint(proxy, (options, config), folder, &scratch).await;
        // What stays is readable only by this user.
        let _ = fs::remove_dir_all(&scratch);
        if !passes? {
            status = ExitCode::FAILURE;
        }
    }
    Ok(status)
}

async fn lint(
    proxy: Proxy,
    (options, config): (&ProxyOptions, &Config),
    folder: &Path,
    scratch: &Path,
) -> Result<bool, Failure> {
    let program = choose_program(Some(proxy)).map_err(|error| {
        Failure::from_error(&error)
            .hint("install it, or check only the other proxy's files with --proxy NAME")
    })?;
    let failed = |error| {
        Failure::new(format!(
            "prepare the check in {}: {error}",
            scratch.display()
        ))
    };
    let nginx = (proxy == Proxy::Nginx).then_some(program.1.as_path());
    let mut requests = Requests::detect(&options.requests, nginx);
    requests.count_mark = (!options.requests.no_count).then(|| traffic::mark(scratch));
    requests.write_page(scratch).map_err(failed)?;
    // nginx's check binds its addresses, and accepts one that is taken.
    let reserve = || TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).map_err(failed);
    let (plain, tls) = (reserve()?, reserve()?);
    let listen = Listen::only(plain.local_addr().map_err(failed)?);
    let mut front = plain_front(options, program, scratch, listen, requests);
    front.tls = Some(Listen::only(tls.local_addr().map_err(failed)?));
    let config = Config {
        state_dir: Some(scratch.to_owned()),
        fleet_data: None,
        ..config.clone()
    };
    let (text, sources) = front.resource(None);
    let config = config.with_own_sealing_key();
    let checked = additions::lint(&config, (NAME, &text, &sources), folder, proxy.name());
    let checked = Box::pin(checked).await;
    checked.map_err(|fault| Failure::new(fault.message).maybe_hint(fault.hint))
}
