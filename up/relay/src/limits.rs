//! The relay's times and sizes.

use std::time::Duration;

/// Times of silence are counted in ticks, so that a standstill of this process is not taken for another host's.
pub(crate) const TICK: Duration = Duration::from_millis(250);
/// Each end of a peer connection sends a byte this often, whatever it has received.
pub(crate) const HEARTBEAT_TICKS: u32 = 2;
/// 3 s without a byte: the host's addresses refuse connections. TCP has then repeated a lost packet three times.
pub(crate) const SILENT_TICKS: u32 = 12;
/// 10 s without a byte end the connections of a proxy that has nowhere else to go.
pub(crate) const SOLE_HOST_SILENCE_TICKS_MAX: u32 = 40;
/// 60 s without a byte end a peer connection.
pub(crate) const SILENCE_TICKS_MAX: u32 = 240;

/// For TCP, TLS and the first answer together. Allows one lost SYN, which is sent again after a second.
pub(crate) const DIAL_TIMEOUT: Duration = Duration::from_millis(2500);
/// The pause after a failed dial doubles from the first to the second value.
pub(crate) const DIAL_PAUSE: (Duration, Duration) =
    (Duration::from_millis(25), Duration::from_millis(500));
/// A live instance on this host accepts at once. The proxies use the same time.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a receiver waits for its table to name an instance that a caller knows already.
pub(crate) const UNKNOWN_WAIT: Duration = Duration::from_secs(2);
/// How long a new listener waits for the table to name its host. The leader's round that brings the table may first wait
/// 2 s for a silent host.
pub(crate) const NEW_HOST_WAIT: Duration = Duration::from_secs(3);
/// For a receiver's answer, which takes at most the two times above and [`ADMISSION_WAIT`].
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(4);
/// For all instances that a connection is offered to.
pub(crate) const OFFER_TIMEOUT: Duration = Duration::from_secs(10);
/// The number of instances that a connection is offered to, as in the proxies.
pub(crate) const OFFERS_MAX: usize = 3;
/// For a command's byte on the control socket, and for its answer.
pub(crate) const COMMAND_TIMEOUT: Duration = Duration::from_secs(5);
/// How long data that came before a reset may take to be passed on.
pub(crate) const RESET_DELAY_MAX: Duration = Duration::from_secs(2);

/// A removed instance takes connections for this long unless its process has ended, since front ends must reload first.
pub(crate) const INSTANCE_GRACE: Duration = Duration::from_secs(2);
/// A removed listener stays for this long, since a proxy's reload can be slow. A removed instance is remembered as long.
pub(crate) const LINGER: Duration = Duration::from_secs(30);
/// How long open connections may last after a stop. The proxy gives its requests the same time.
pub(crate) const STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// A relay without listeners or callers ends when muster has been away for this long.
pub(crate) const ORPHAN_TIMEOUT: Duration = Duration::from_secs(60);

/// With its header, a frame fills four TLS records.
pub(crate) const FRAME_BYTES_MAX: usize = (64 << 10) - 9;
/// What a stream may have under way: 35 MB/s at a round trip of 30 ms.
pub(crate) const WINDOW_BYTES: u32 = 1 << 20;
/// The same for a stream whose reader is slow.
pub(crate) const SLOW_WINDOW_BYTES: u32 = 128 << 10;
/// The windows of all streams fill half of a peer connection's window, so a stalled stream never holds up another. A further
/// stream gets a further peer connection.
pub(crate) const STREAMS_PER_CONNECTION_MAX: usize = 1024;
/// Received data that readers have not taken. Beyond it, the stream that has been stalled longest is reset.
pub(crate) const BACKLOG_BYTES_MAX: usize = 256 << 20;

/// From this round trip on, a lost packet holds up a peer connection noticeably, so streams are spread over several.
pub(crate) const FAR_ROUND_TRIP: Duration = Duration::from_millis(5);
pub(crate) const FAR_CONNECTIONS: usize = 8;
/// Peer connections that one host may open; further ones are closed.
pub(crate) const CONNECTIONS_PER_HOST_MAX: usize = 128;
/// Handshakes under way from one address, and from all; further connections are closed.
pub(crate) const HANDSHAKES_MAX: (usize, usize) = (32, 512);

/// File descriptors that connections leave to listeners and peer connections, and that those leave to the table and the
/// control socket.
pub(crate) const FILES_RESERVED: (usize, usize) = (64, 24);

/// Open connections of one grant, or from one worker. Each also gets at most an eighth of the file descriptors, of which a
/// connection may take two. Further ones are closed.
pub(crate) const GRANT_CONNECTIONS_MAX: usize = 8192;
/// How long a receiver waits for its table to admit a worker, which may have heard of a grant or an instance first.
pub(crate) const ADMISSION_WAIT: Duration = Duration::from_millis(750);

/// Connections that wait at one stand-in; further ones are closed. Each takes two of the proxy's connections, which other
/// routes need too.
pub(crate) const WAITING_MAX: usize = 1024;
/// Waiting connections that an instance gets at a time. Python's standard server has a listen queue of 5.
pub(crate) const RELEASES_MAX: usize = 4;
/// The next one follows after the first reply, or after this time. A full queue thus leaves within 13 s.
pub(crate) const RELEASE_TURN: Duration = Duration::from_millis(50);
/// At its limit, a connection has this long to be accepted by an instance that runs.
pub(crate) const RELEASE_GRACE: Duration = Duration::from_secs(2);
