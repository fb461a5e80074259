//! The request that `muster explain` sends through a proxy,
//! and the check of the certificate that the proxy presents for it.

use agent::clock::unix_nanos;
use catalog::agent::Proxy;
use catalog::certificate::{NO_CERTIFICATE_HINT, covers};
use catalog::route::{Options, Route, Tls};
use catalog::timestamp::format_millis;
use store_client::dial::reachable;
use transport::tls::certificate::Certificate;
use verdict::trace::Trace;

use crate::observe::probe;
use crate::settings::config::Config;

/// Sends one GET through a proxy, over HTTPS if it has a certificate for the host. Some gRPC servers refuse a GET, so a
/// 502 of an HTTP/2 route is followed by a call.
pub(super) async fn response(
    trace: &mut Trace,
    config: &Config,
    proxy: &Proxy,
    requested: &Route,
    options: &Options,
) -> Option<()> {
    let Some(http) = proxy.http else {
        trace.note(
            "response",
            "not checked: confd has not started this proxy and does not know its address",
        );
        return Some(());
    };
    let host = requested.host.replace('*', "any");
    let mut secure = None;
    if let Some(https) = proxy.https {
        let at = reachable(&config.store.endpoints, https).await;
        // The proxy listens for HTTPS only once it has a certificate.
        if let Ok(stream) = probe::connect_tls(at, Some(&host)).await
            && let Some([first, ..]) = stream.get_ref().1.peer_certificates()
            && let Ok(found) = Certificate::parse(first)
            && covers_host(&found, &host)
        {
            check_validity(trace, &found)?;
            secure = Some((stream, at));
        }
    }
    let is_secure = secure.is_some();
    let (at, head) = match secure {
        Some((stream, at)) => (
            at,
            probe::get_response_head(stream, &host, &requested.path).await,
        ),
        None if options.tls == Tls::Required => {
            return trace.fail(
                "certificate",
                "the route requires TLS, and its host has no certificate",
                NO_CERTIFICATE_HINT,
            );
        }
        None => {
            trace.note(
                "certificate",
                "none for this host, so it is served over HTTP",
            );
            let at = reachable(&config.store.endpoints, http).await;
            let head = async {
                probe::get_response_head(probe::connect(at).await?, &host, &requested.path).await
            };
            (at, head.await)
        }
    };
    let url = format!("{}://{at}", if is_secure { "https" } else { "http" });
    let answers_call = async || {
        let path = &requested.path;
        Ok::<_, String>(match is_secure {
            true => {
                probe::answers_call(probe::connect_tls(at, Some(&host)).await?, &host, path).await
            }
            false => probe::answers_call(probe::connect(at).await?, &host, path).await,
        })
    };
    match head.map(|head| head.status) {
        Err(reason) => trace.fail(
            "response",
            reason,
            "check --proxy-listen and the firewall of the proxy's host",
        )?,
        Ok(status) if status == 502 && options.http2 && answers_call().await == Ok(true) => {
            trace.response(
                200,
                &format!("200 OK for a gRPC call through {url}"),
                options,
            )?;
        }
        Ok(status) => {
            trace.response(status.as_u16(), &format!("{status} through {url}"), options)?;
        }
    }
    Some(())
}

fn covers_host(certificate: &Certificate, host: &str) -> bool {
    let mut names = certificate
        .dns_names
        .iter()
        .chain([&certificate.common_name]);
    names.any(|name| covers(&name.to_ascii_lowercase(), host))
}

fn check_validity(trace: &mut Trace, certificate: &Certificate) -> Option<()> {
    let (from, until) = (certificate.not_before, certificate.not_after);
    let format_time = |seconds: i64| format_millis(u64::try_from(seconds).unwrap_or(0) * 1_000);
    let text = format!(
        "valid from {} until {}",
        format_time(from),
        format_time(until)
    );
    match (from..=until).contains(&(unix_nanos() / 1_000_000_000)) {
        true => trace.pass("certificate", text),
        false => trace.fail(
            "certificate",
            text,
            "`muster certs` shows where it comes from, and why it was not renewed",
        )?,
    }
    Some(())
}
