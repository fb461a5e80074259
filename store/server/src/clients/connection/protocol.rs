//! The limits of the HTTP library, each with its reason.
//!
//! hyper does not expose three of h2's: a header table of 4 KiB, the memory of 5 s for reset streams, and at most 100
//! empty data frames per connection. Clients stay within them.

use std::time::Duration;

use hyper_util::rt::TokioTimer;
use hyper_util::server::conn::auto;

use crate::clients::budget::{STREAM_WINDOW_BYTES, WAITING_BYTES_MAX};
use crate::config::Config;

/// Waiting uploads keep their part of the connection's window. It is larger than all of them together, so that they
/// cannot block the uploads that they wait for.
const CONNECTION_WINDOW_BYTES: u32 = WAITING_BYTES_MAX / 2 * 3;

/// The protocol's default, which `AuthorityFilter` relies on. Larger frames would delay the calls beside an upload.
pub(super) const FRAME_BYTES_MAX: u32 = 16 << 10;

/// Response bytes that the library takes ahead per call. It copies them to the socket
/// without waiting for the network, so more would only hide a stall.
const SEND_BUFFER_BYTES: usize = 64 << 10;

/// Limit of gRPC metadata, counted as in RFC 9113, 6.5.2. Large tokens fit.
pub(super) const METADATA_BYTES_MAX: usize = 64 << 10;

/// Above [`METADATA_BYTES_MAX`], because the library can answer only with HTTP 431, which gRPC clients do not explain.
const HEADER_BYTES_MAX: u32 = 128 << 10;

/// Calls that are cancelled before they start. Beyond this, the library closes the connection. One round reads far
/// fewer (`socket.rs`), so no burst reaches it.
const CANCELLED_CALLS_MAX: usize = 10_000;

#[derive(Clone, Copy)]
pub(super) struct Protocol {
    concurrent_streams_max: u32,
    keepalive_interval: Duration,
    keepalive_timeout: Duration,
    head_timeout: Duration,
}

impl Protocol {
    pub(super) const fn new(config: &Config) -> Self {
        Self {
            concurrent_streams_max: config.concurrent_streams_max,
            keepalive_interval: config.keepalive_interval,
            keepalive_timeout: config.keepalive_timeout,
            head_timeout: config.client_timeout,
        }
    }

    pub(super) fn builder<E>(self, executor: E) -> auto::Builder<E> {
        let mut builder = auto::Builder::new(executor);
        builder
            .http2()
            .timer(TokioTimer::new())
            // gRPC clients ignore the date, which would cost a clock read and a header per response.
            .auto_date_header(false)
            // The budget relies on fixed windows. `windows.rs` widens that of an admitted upload.
            .adaptive_window(false)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .max_frame_size(FRAME_BYTES_MAX)
            .max_header_list_size(HEADER_BYTES_MAX)
            .max_concurrent_streams(self.concurrent_streams_max)
            .max_send_buf_size(SEND_BUFFER_BYTES)
            .max_pending_accept_reset_streams(CANCELLED_CALLS_MAX)
            // This one counts over the whole life of a connection, and late data of refused requests counts too.
            // `socket.rs` bounds the unsent resets instead.
            .max_local_error_reset_streams(None)
            .keep_alive_interval(
                Some(self.keepalive_interval).filter(|interval| !interval.is_zero()),
            )
            .keep_alive_timeout(self.keepalive_timeout);
        builder
            .http1()
            .timer(TokioTimer::new())
            // Same case as etcd: scripts search curl's output for "X-Etcd-Index".
            .title_case_headers(true)
            // Limits both the head of a request and the send buffer. The number of headers stays at hyper's 100.
            .max_buf_size(HEADER_BYTES_MAX as usize)
            .header_read_timeout(self.head_timeout);
        builder
    }
}
