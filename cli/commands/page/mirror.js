// A live copy of the keys under a prefix: one listing, then a watch. A broken watch resumes at its revision. If that
// revision was compacted or the store was recreated, the keys are listed again.

import { endOf } from "./bytes.js";
import { RequestError, pairOf, range, stream } from "./gateway.js";
import { Link } from "./link.js";

// 500 records are about half a megabyte, a cheap request.
const PAGE = 500;

export class Mirror {
  /**
   * Lists at most `keysMax` keys under `prefix` (bytes). The watch starts `history` revisions early to replay recent
   * events. Callbacks:
   * - `changed()` after changes;
   * - `onEvent({ pair, isDeleted, old }, before)` for each event, where `before` is the previous pair;
   * - `replaced()` when the store was recreated, which invalidates earlier events;
   * - `linked`: see Link.
   */
  constructor({ prefix, keysMax, history = 0, changed, onEvent, replaced, linked }) {
    Object.assign(this, { prefix, keysMax, history, changed, onEvent, replaced });
    /** Key → pair, in no order. */
    this.pairs = new Map();
    /** Revision of the listing; 0 = not listed yet. */
    this.listed = 0;
    /** Revision the next watch begins at; 0 = none yet. */
    this.next = 0;
    /** Store revision when the watch was created. Events up to it are replayed, not live. */
    this.missed = 0;
    /** Whether the listing was truncated at `keysMax`. */
    this.isTruncated = false;
    this.link = new Link((signal, link) => Promise.race([this.follow(signal, link), link.probe(signal)]), linked);
  }

  /** Reads all pages at one revision. */
  async list(signal) {
    const end = endOf(this.prefix);
    const pairs = new Map();
    let revision = 0;
    let from = this.prefix;
    let page;
    do {
      page = await range(from, end, { limit: PAGE, ...(revision && { revision }) });
      revision ||= page.revision;
      for (const pair of page.pairs) pairs.set(pair.key, pair);
      from = `${page.pairs.at(-1)?.key}\0`;
    } while (page.more && pairs.size < this.keysMax);
    if (signal.aborted) return;
    if (this.isOther(revision, page.cluster)) {
      Object.assign(this, { next: 0, missed: 0 });
      this.replaced?.();
    }
    Object.assign(this, { pairs, listed: revision, isTruncated: page.more, cluster: page.cluster });
    this.next ||= Math.max(1, revision + 1 - this.history);
    this.changed();
  }

  /** Detects a recreated store by a different cluster id or a lower revision. */
  isOther(revision, cluster = this.cluster) {
    return this.cluster && (cluster !== this.cluster || revision < Math.max(this.listed, this.missed, this.next - 1));
  }

  async follow(signal, link) {
    if (!this.listed) await this.list(signal);
    const range = { key: btoa(this.prefix || "\0"), range_end: btoa(endOf(this.prefix)) };
    while (!signal.aborted) {
      const create = { ...range, start_revision: this.next, prev_kv: true, fragment: true };
      const kept = await this.watch(stream("watch", [{ create_request: create }], signal), link);
      // If only revisions before the listing were compacted, replay the rest. Otherwise list again.
      if (kept > this.listed + 1) {
        this.listed = 0;
        throw new RequestError("the next revision is no longer available");
      }
      this.next = kept;
    }
  }

  /** Consumes the stream. Returns the compact revision if the start was compacted, or Infinity for a recreated store. */
  async watch(replies, link) {
    for await (const reply of replies) {
      if (reply.canceled) {
        const kept = Number(reply.compact_revision ?? 0);
        if (kept > this.next) return kept;
        throw new RequestError(
          reply.cancel_reason || "the store ended the watch",
          /permission denied/.test(reply.cancel_reason) ? 403 : 500,
        );
      }
      if (reply.created) {
        const revision = Number(reply.header.revision);
        // This could also be a lagging member; the next listing decides.
        if (this.isOther(revision, reply.header.cluster_id)) return Infinity;
        this.missed = revision;
      }
      if (reply.events) this.take(reply);
      link.live(reply.header);
    }
    throw new RequestError("the stream ended");
  }

  take({ events, fragment }) {
    for (const { type, kv, prev_kv: before } of events) {
      const pair = pairOf(kv);
      const isDeleted = type === "DELETE";
      const old = pair.revision <= this.listed;
      if (!old && isDeleted) this.pairs.delete(pair.key);
      else if (!old) this.pairs.set(pair.key, pair);
      this.onEvent?.({ pair, isDeleted, old }, before && pairOf(before));
    }
    // A fragment may end within a revision, so a resumed watch must repeat that revision.
    const last = Number(events.at(-1).kv.mod_revision);
    this.next = fragment ? last : last + 1;
    this.changed();
  }
}
