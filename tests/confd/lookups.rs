//! A DNS server that fails takes no server out of a file. A name that does not exist does.

use std::net::UdpSocket;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use end_to_end::process::{Process, Signal};
use end_to_end::{programs, wait};

use super::{Fixture, muster};

/// Response codes (RFC 1035, 4.1.1).
const FOUND: u8 = 0;
const SERVER_FAILURE: u8 = 2;
const NO_SUCH_NAME: u8 = 3;

/// Answers each query on port 53 with the current code. Every name has the address 10.0.0.9 and one SRV record.
fn serve(address: &str, code: Arc<AtomicU8>) {
    let socket = UdpSocket::bind((address, 53)).expect("port 53 needs root");
    std::thread::spawn(move || {
        let mut query = [0; 512];
        while let Ok((_, client)) = socket.recv_from(&mut query) {
            let end = 12
                + query[12..]
                    .iter()
                    .position(|byte| *byte == 0)
                    .expect("a name")
                + 5;
            let (code, kind) = (code.load(Ordering::SeqCst), query[end - 3]);
            let data: &[u8] = match (code, kind) {
                (FOUND, 1) => &[10, 0, 0, 9],
                (FOUND, 33) => b"\0\0\0\0\0\x50\x02db\0",
                _ => &[],
            };
            let mut response = query[..end].to_vec();
            response[2..12].copy_from_slice(&[
                0x85,
                0x80 | code,
                0,
                1,
                0,
                u8::from(!data.is_empty()),
                0,
                0,
                0,
                0,
            ]);
            if !data.is_empty() {
                response.extend([
                    0xc0,
                    12,
                    0,
                    kind,
                    0,
                    1,
                    0,
                    0,
                    0,
                    0,
                    0,
                    u8::try_from(data.len()).expect("short"),
                ]);
                response.extend(data);
            }
            socket.send_to(&response, client).expect("sent");
        }
    });
}

#[test]
fn a_failed_lookup_keeps_the_last_answer() {
    let (fixture, code) = (
        Fixture::new(muster()),
        Arc::new(AtomicU8::new(SERVER_FAILURE)),
    );
    let [_, _, high, low] = std::process::id().to_be_bytes();
    let server = format!("127.53.{high}.{low}");
    serve(&server, code.clone());
    let confdir = &fixture.confdir;
    confdir.write("resolv.conf", &format!("nameserver {server}\n"));
    confdir.write("nsswitch.conf", "hosts: dns\n");
    let template = "{{ getv(key='/n') }} {{ lookup_ip(host='db.test') | join }} {{ lookup_srv(name='db.test.') | length }}";
    confdir.add("app", "/n", template, "");
    confdir.add("other", "/n", "{{ getv(key='/n') }}", "");
    fixture.put("/n", "1");
    let (plain, mut command) = (fixture.agent().command(), programs::as_root("unshare"));
    let script = r#"for file in resolv.conf nsswitch.conf; do mount --bind "$0/$file" /etc/$file; done; exec "$@""#;
    command
        .args(["--mount", "sh", "-ec", script])
        .arg(confdir.path());
    let mut confd = Process::spawn(
        "confd",
        command.arg(plain.get_program()).args(plain.get_args()),
    );

    confd.wait_line("look up db.test", wait::LONG);
    confdir.becomes("other", "1");
    assert_eq!(confdir.rendered("app"), None);
    code.store(FOUND, Ordering::SeqCst);
    confdir.becomes("app", "1 10.0.0.9 1");
    code.store(SERVER_FAILURE, Ordering::SeqCst);
    fixture.put("/n", "2");
    confdir.becomes("app", "2 10.0.0.9 1");
    code.store(NO_SUCH_NAME, Ordering::SeqCst);
    confdir.becomes("app", "2  0");
    confd.signal(Signal::TERM);
    confd.wait_exit(wait::LONG);
}
