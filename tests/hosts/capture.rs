//! Records the packets between the hosts, and searches them for plain text.

use std::path::PathBuf;

use end_to_end::host::Host;
use end_to_end::net::Net;
use end_to_end::process::{Process, Signal};
use end_to_end::wait;

/// The first and last bytes of the control, which sends every secret in the clear.
const CONTROL: [&[u8]; 2] = [b"control begins", b"control ends"];

/// Far less than the drills cause, and far more than a capture of nothing but ARP and handshakes.
const BYTES_MIN: usize = 500_000;

pub(crate) struct Capture {
    tcpdump: Process,
    file: PathBuf,
    _folder: tempfile::TempDir,
}

impl Capture {
    /// Leaves out the test's own requests to the front ends.
    pub(crate) fn start(net: &Net) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("hosts.pcap");
        std::fs::write(&file, "").unwrap();
        let mut command = net.at_bridge("tcpdump");
        command.args("-i bridge -n -U -B 32768 -Z root -w".split(' '));
        command
            .arg(&file)
            .arg(format!("not host {}", net.outside()));
        let mut tcpdump = Process::spawn("tcpdump", &mut command);
        tcpdump.wait_line("listening on", wait::LONG);
        Self {
            tcpdump,
            file,
            _folder: folder,
        }
    }

    /// Asserts that no packet held any of `secrets`. As a control, one host then sends them to another in the clear,
    /// and the same search must find each.
    pub(crate) fn assert_free_of(mut self, secrets: &[Vec<u8>], from: &Host, to: &Host) {
        let body = [CONTROL[0], &secrets.concat(), CONTROL[1]].concat();
        std::fs::write(from.folder().join("control"), body).unwrap();
        from.run(&format!("sh -c 'busybox nc {} 80 <control'", to.address));
        let packets = wait::until("the control in the capture", wait::LONG, || {
            let packets = std::fs::read(&self.file).unwrap();
            let is_complete = find(&packets, CONTROL[1]).is_some();
            is_complete.then_some(packets).ok_or_else(String::new)
        });
        self.tcpdump.signal(Signal::TERM);
        let dropped = self.tcpdump.wait_line("dropped by kernel", wait::LONG);
        assert_eq!(dropped, "0 packets dropped by kernel");
        let (drills, control) = packets.split_at(find(&packets, CONTROL[0]).unwrap());
        println!("captured {} bytes between the hosts", drills.len());
        assert!(drills.len() > BYTES_MIN, "{} bytes", drills.len());
        for secret in secrets {
            let text = secret.escape_ascii();
            assert!(find(control, secret).is_some(), "the control lacks {text}");
            assert_eq!(find(drills, secret), None, "{text} is in the clear");
        }
    }
}

fn find(bytes: &[u8], part: &[u8]) -> Option<usize> {
    // Comparing the first byte alone is several times faster in a debug build.
    let mut windows = bytes.windows(part.len());
    windows.position(|window| window[0] == part[0] && window == part)
}
