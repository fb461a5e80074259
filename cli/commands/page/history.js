// A key's retained versions and deletions, newest first.

import { h } from "./dom.js";
import { folded } from "./diff.js";
import { pairOf, range, stream } from "./gateway.js";
import { changes } from "./value.js";
import { number, plural, size } from "./format.js";

// 10 versions per batch; each costs one read.
const STEPS = 10;
// Searching 10,000 revisions for deletions costs the store a few megabytes. 100 deletions are kept, with their values.
const PAST = 10_000;
const DELETIONS_MAX = 100;
// 1 s: etcd replays history in about 0.1 s but does not signal the end of the replay.
const PAST_MS = 1_000;
// 1,000 diff lines render in a few milliseconds.
const LINES_MAX = 1_000;

export class History {
  constructor(key) {
    /** `steps` has pairs (see gateway.js) and deletions { revision, isEnd, last }; `last` is the deleted pair. */
    Object.assign(this, { key, steps: [], deletions: [], maxItems: STEPS, isMore: false, isCompacted: false });
    /** The key's create revision when `deletions` was loaded; 0 if the key did not exist. */
    this.createRevision = null;
  }

  /** Loads the history. `pair` is the key at revision `now`, or null if deleted. Calls `changed` as data arrives. */
  async read(pair, now, signal, changed) {
    const createRevision = pair?.created ?? 0;
    // The key may have been deleted and recreated since the last read.
    if (createRevision !== this.createRevision) this.deletions = [];
    if (pair) await this.trace(pair);
    changed();
    if (createRevision === this.createRevision || (pair && (this.isMore || this.isCompacted))) return;
    const deletions = await deletionsOf(this.key, Math.max(1, now - PAST), signal);
    if (signal.aborted) return;
    Object.assign(this, { deletions, createRevision });
    if (!pair || deletions.length > 0) await this.trace(pair ?? deletions[0]);
    changed();
  }

  /** Walks back from the newest version, reusing the steps already loaded. */
  async trace(newest) {
    const steps = [];
    let isCompacted = false;
    let next = newest;
    while (next && steps.length < this.maxItems) {
      // An existing step has its diff cached.
      const step = this.steps.find(({ revision }) => revision === next.revision) ?? next;
      steps.push(step);
      try {
        next = await this.before(step);
      } catch (error) {
        if (!error.message.includes("compacted")) throw error;
        isCompacted = true;
        break;
      }
    }
    Object.assign(this, { steps, isCompacted, isMore: !isCompacted && Boolean(next) });
  }

  async before({ isDeletion, last, revision, created, version }) {
    if (isDeletion) return last;
    if (version === 1) return this.deletions.find((end) => end.revision < revision);
    const known = this.steps.find((step) => step.created === created && step.version === version - 1);
    return known ?? (await range(this.key, "", { revision: revision - 1 })).pairs[0];
  }

  /** `unfolded` is the revision whose diff is shown; `value(id, pair)` draws a value. */
  draw(unfolded, secrets, value) {
    const rows = this.steps.map((step, at) => {
      const { revision, isDeletion } = step;
      const before = this.steps[at + 1];
      const isOpen = unfolded === revision;
      if (isDeletion) return h("li.change-of", { "data-key": revision }, revisionLabel(revision), h("small.bad", "deleted"));
      // The predecessor of the oldest loaded step may be unknown.
      const [was, is] = [before && !before.isDeletion ? secrets.of(before) : undefined, secrets.of(step)];
      const field = secrets.isRevealed ? "revealedLines" : "lines";
      if (was !== undefined && is !== undefined) step[field] ??= changes(was, is) ?? [];
      const lines = step[field];
      return h(
        "li",
        { "data-key": revision },
        h(
          "button.row.change-of",
          { "data-do": "version", "data-name": revision, "aria-expanded": String(isOpen) },
          revisionLabel(revision),
          h("small", summary(step, lines)),
        ),
        isOpen && lines?.length > 0 && difference(lines, before.value === step.value),
        isOpen && lines?.length === 0 && h("p.muted", "Too large to compare with the previous version:"),
        isOpen && !lines?.length && value(String(revision), step),
      );
    });
    const older = (this.steps.at(-1)?.version ?? 1) - 1;
    return h(
      "section.history",
      { "data-key": "history" },
      h("h3", "History"),
      h("ol", rows),
      this.isCompacted && h("p.muted", `${plural(older, "older version")} removed by compaction`),
      this.isMore && h("button.row.plain", { "data-do": "older" }, "older"),
    );
  }
}

const revisionLabel = (revision) => h("span", `revision ${number(revision)}`);

const summary = ({ version, value }, lines) => {
  if (version === 1) return "created";
  if (!lines) return `version ${number(version)}`;
  if (lines.length === 0) return size(value.length);
  const count = (sign) => lines.filter(([found]) => found === sign).length;
  if (count("+") + count("-") === 0) return `version ${number(version)}`;
  return [h("ins", `+${count("+")}`), " ", h("del", `−${count("-")}`)];
};

const difference = (lines, isSame) => {
  if (lines.every(([sign]) => sign === " ")) return h("p.muted", isSame ? "Value unchanged." : "Only a hidden secret or white space has changed.");
  const all = folded(lines);
  return [
    h(
      "pre.diff",
      { tabindex: 0, "aria-label": "Difference" },
      all
        .slice(0, LINES_MAX)
        .map((line) =>
          typeof line === "number"
            ? h("i", `${plural(line, "line")} unchanged\n`)
            : h(line[0] === "+" ? "ins" : line[0] === "-" ? "del" : "span", `${line[0]} ${line[1]}\n`),
        ),
    ),
    all.length > LINES_MAX && h("p.muted", `and ${plural(all.length - LINES_MAX, "more line")}`),
  ];
};

/** Returns the key's deletions from revision `since`, newest first, each with the deleted pair. */
const deletionsOf = async (key, since, signal) => {
  const deletions = [];
  const deadline = AbortSignal.any([signal, AbortSignal.timeout(PAST_MS)]);
  const create = { key: btoa(key), start_revision: since, filters: ["NOPUT"], prev_kv: true };
  // Newer stores answer the progress request after the replay, which marks its end.
  const requests = [{ create_request: create }, { progress_request: {} }];
  try {
    for await (const reply of stream("watch", requests, deadline)) {
      const kept = Number(reply.compact_revision ?? 0);
      if (kept > since) return await deletionsOf(key, kept, signal);
      for (const { kv, prev_kv: last } of reply.events ?? [])
        deletions.unshift({ revision: Number(kv.mod_revision), isDeletion: true, last: last && pairOf(last) });
      deletions.length = Math.min(deletions.length, DELETIONS_MAX);
      if (reply.canceled || (deletions.length > 0 && !reply.events && !reply.created)) break;
    }
  } catch (error) {
    if (!deadline.aborted) throw error;
  }
  return deletions;
};
