use super::*;

const FULL: u32 = FRAME_BYTES_MAX;

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u32).to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

fn data(first: u8) -> Vec<u8> {
    frame(DATA, 0, 1, &[first; FULL as usize])
}

fn update(bytes: u32) -> Vec<u8> {
    frame(WINDOW_UPDATE, 0, 1, &bytes.to_be_bytes())
}

/// A connection whose first call has filled its window, in pieces of `piece_bytes`.
fn filled(first: u8, piece_bytes: usize) -> Windows {
    let head = [frame(4, 0, 0, b""), frame(HEADERS, END_HEADERS, 1, b"ab")].concat();
    let mut windows = Windows::default();
    let bytes = [PREFACE, &head, &data(first).repeat(4)].concat();
    for piece in bytes.chunks(piece_bytes) {
        assert_eq!(windows.receive(piece), piece.len());
    }
    windows
}

fn updates_after(windows: &mut Windows, sent: &[u8]) -> Vec<u8> {
    sent.chunks(5).for_each(|piece| windows.sent(piece));
    let mut out = Vec::new();
    windows.take_updates(&mut out);
    out
}

#[test]
fn only_a_call_that_reads_beyond_its_admission_is_widened_and_only_once() {
    for (first, waiting_bytes) in [(0, FULL + 4), (1, FULL + 4), (b'{', 5 * FULL - 1)] {
        for piece_bytes in [1, 7, 13, 1 << 20] {
            let mut windows = filled(first, piece_bytes);
            let mut after = |bytes| updates_after(&mut windows, &update(bytes));
            assert_eq!(after(waiting_bytes), b"");
            assert_eq!(after(FULL), update(WIDENING_BYTES));
            assert_eq!(after(FULL), b"");
        }
    }
}

#[test]
fn a_frame_beyond_the_library_s_window_waits_for_an_update_or_a_reset() {
    for release in [update(FULL), frame(RST_STREAM, 0, 1, &[0; 4])] {
        let mut windows = filled(0, 100);
        let ping = frame(6, 0, 0, &[0; 8]);
        assert_eq!(windows.receive(&[&ping[..], &data(0)].concat()), ping.len());
        assert_eq!(windows.receive(&data(0)), 0);
        windows.sent(&release);
        assert_eq!(windows.receive(&data(0)), data(0).len());
    }
}

#[test]
fn a_call_that_has_responded_keeps_the_small_window() {
    let sent = [update(4 * FULL), frame(HEADERS, END_HEADERS, 1, b"a")].concat();
    assert_eq!(updates_after(&mut filled(0, 100), &sent), b"");
}

#[test]
fn an_update_interrupts_neither_a_frame_nor_a_header_block() {
    let mut windows = filled(0, 100);
    windows.sent(&update(4 * FULL));
    let head = frame(HEADERS, 0, 3, b"abcdefgh");
    let rest = frame(CONTINUATION, END_HEADERS, 3, b"abcdefgh");
    for piece in [&head[..3], &head[3..], &rest[..15]] {
        assert_eq!(updates_after(&mut windows, piece), b"");
    }
    let updates = updates_after(&mut windows, &rest[15..]);
    assert_eq!(updates, update(WIDENING_BYTES));
}

#[test]
fn an_ended_request_is_forgotten() {
    for (kind, flags) in [(DATA, END_STREAM), (HEADERS, END_STREAM), (RST_STREAM, 0)] {
        let mut windows = filled(0, 100);
        windows.receive(&frame(kind, flags, 1, b""));
        assert!(windows.uploads.is_empty(), "{kind}");
    }
}

#[test]
fn http1_passes_whatever_it_contains() {
    let head = frame(HEADERS, END_HEADERS, 1, b"");
    let bytes = [
        &b"PUT / HTTP/1.1\r\n\r\n      "[..],
        &head,
        &data(0).repeat(5),
    ]
    .concat();
    assert_eq!(Windows::default().receive(&bytes), bytes.len());
}
