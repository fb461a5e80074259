// Keeps a view live: runs its task and restarts it with backoff on failure. A hidden tab pauses, because a browser
// allows six connections per host across all tabs and each watch uses one.

import { call } from "./gateway.js";

// Backoff doubles from 1 s to 30 s: a restarted store is back within a second, and a long outage does not draw constant
// retries from every open page.
const BACKOFF_MS_MIN = 1_000;
const BACKOFF_MS_MAX = 30_000;
// 5 s between health probes: a stream to a dead peer can stay silent for minutes.
const PROBE_MS = 5_000;

/** Not cancellable: callers check their abort signal afterwards. */
export const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

export class Link {
  /**
   * `work(signal, link)` runs until it fails. `linked({ state, … })` receives the connection state: `live`, `leaderless`
   * (the member has no leader), `lost` or `refused`.
   */
  constructor(work, linked) {
    Object.assign(this, { work, linked, pause: BACKOFF_MS_MIN, hasLeader: true });
    this.open();
  }

  /** Starts the task; also valid after `close`. */
  open() {
    this.isOpen = true;
    this.run();
  }

  close() {
    this.isOpen = false;
    this.run();
  }

  /** Aborts the running task and restarts it if the view is open and visible. */
  async run() {
    clearTimeout(this.timer);
    this.running?.abort();
    if (!this.isOpen || document.hidden) return;
    const running = new AbortController();
    this.running = running;
    try {
      await this.work(running.signal, this);
      throw new Error("the stream ended");
    } catch (error) {
      if (running.signal.aborted) return;
      running.abort();
      // Jitter keeps pages that disconnected together from retrying together.
      const wait = this.pause * (0.75 + Math.random() / 2);
      this.pause = Math.min(this.pause * 2, BACKOFF_MS_MAX);
      // Retry on "permission denied", since access may be granted later. A login needs user input.
      if (!error.needsLogin) this.timer = setTimeout(() => this.run(), wait);
      const isRefused = error.needsLogin || error.status === 403;
      // A member without a leader still responds, with an error status.
      const state = isRefused ? "refused" : error.status && !this.hasLeader ? "leaderless" : "lost";
      this.linked({ state, cause: error, until: Date.now() + wait });
    }
  }

  /** Reports a response from the store. `hasLeader` is optional because only some responses name the leader. */
  live(header, hasLeader = this.hasLeader) {
    this.hasLeader = hasLeader;
    this.pause = BACKOFF_MS_MIN;
    this.linked({ state: hasLeader ? "live" : "leaderless", revision: Number(header?.revision ?? 0) });
  }

  /** Polls the member's status alongside the task. Reports a missing leader and throws if there is no response. */
  async probe(signal) {
    // Let the task go first: it usually gets a response or an error within this time.
    await sleep(BACKOFF_MS_MIN);
    while (!signal.aborted) {
      const { header, leader } = await call("maintenance/status");
      if (!signal.aborted) this.live(header, Number(leader ?? 0) > 0);
      await sleep(PROBE_MS);
    }
  }
}
