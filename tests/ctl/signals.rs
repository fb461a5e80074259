//! A signal ends a holder, whichever response it is waiting for.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;

use end_to_end::process::{Process, Signal};
use end_to_end::store::{Store, StoreKind};
use end_to_end::wait;

const MUSTER: &str = env!("CARGO_BIN_EXE_muster");

/// Holds back bytes from the store until it is dropped.
type Held = Sender<()>;

/// Relays one connection to the store. Each read from the store is held back and handed to the receiver, while there is one.
fn relay(store: &Store) -> (SocketAddr, Receiver<Held>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address");
    let mut server = TcpStream::connect(("127.0.0.1", store.port())).expect("the store");
    let (responses, receiver) = channel();
    thread::spawn(move || -> std::io::Result<()> {
        let (mut client, _) = listener.accept()?;
        let (mut from, mut to) = (client.try_clone()?, server.try_clone()?);
        thread::spawn(move || std::io::copy(&mut from, &mut to).and(to.shutdown(Shutdown::Both)));
        let mut buffer = [0; 4096];
        while let count @ 1.. = server.read(&mut buffer)? {
            let (held, released) = channel();
            drop(responses.send(held));
            let _ = released.recv();
            client.write_all(&buffer[..count])?;
        }
        Ok(())
    });
    (address, receiver)
}

#[test]
fn a_holder_ends_on_a_signal_at_any_step() {
    let store = Store::start(StoreKind::Muster(MUSTER.into()));
    for words in [&["lock"][..], &["elect", "proposal"]] {
        for step in 0.. {
            let (address, responses) = relay(&store);
            let name = format!("{}-{step}", words[0]);
            let mut command = Command::new(MUSTER);
            command
                .env_clear()
                .args(["ctl", "--endpoints", &address.to_string()]);
            command.args([
                "--dial-timeout=60s",
                "--command-timeout=60s",
                words[0],
                &name,
            ]);
            let mut holder = Process::spawn(name, command.args(&words[1..]));
            let mut steps = 0..step;
            // `None` once the holder has printed its key, which it does after the last step.
            let held = wait::until("the step", wait::LONG, || match responses.try_recv() {
                Ok(held) if steps.next().is_none() => Ok(Some(held)),
                Err(_) if !holder.lines().is_empty() => Ok(None),
                _ => Err(format!("{steps:?} are left")),
            });
            holder.signal(Signal::TERM);
            let was_last = held.is_none();
            drop((held, responses));
            holder.wait_exit(wait::LONG);
            if was_last {
                assert!(step >= 3, "{}", holder.tail());
                break;
            }
        }
    }
}
