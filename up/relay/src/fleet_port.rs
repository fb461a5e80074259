//! Answers the dials that follow a handover if muster does not. A caller of version 0.3 leaves a replaced relay at once, so
//! a muster that ends or hangs just then would cut this host off.
//!
//! The relay has a copy of muster's listener only for these seconds, because the next muster must open the port again.

use std::net::TcpListener;
use std::rc::Rc;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tokio::net::TcpStream;
use tokio::task::spawn_local;

use crate::limits::{BACKLOG_TICKS_MAX, FLEET_PORT_TICKS};
use crate::receiver::Receiver;
use crate::wire::{Stage, ticker};

/// Takes the connections that muster leaves waiting. The receiver closes those that are not from a relay.
pub(crate) async fn stand_in(listener: TcpListener, receiver: Rc<Receiver>) {
    let (mut ticker, mut waited_ticks) = (ticker(), 0);
    for _ in 0..FLEET_PORT_TICKS {
        ticker.tick().await;
        if receiver.stage.get() != Stage::Current {
            return;
        }
        let mut ends = [PollFd::new(&listener, PollFlags::IN)];
        waited_ticks = match poll(&mut ends, Some(&Timespec::default())) {
            Ok(1) => waited_ticks + 1,
            _ => 0,
        };
        // The listener does not block.
        while waited_ticks > BACKLOG_TICKS_MAX
            && let Ok((socket, _)) = listener.accept()
        {
            if socket.set_nonblocking(true).is_ok()
                && let Ok(socket) = TcpStream::from_std(socket)
            {
                spawn_local(Rc::clone(&receiver).serve(socket));
            }
        }
    }
}
