// The Changes view: the log of `muster config`, and the change in progress. Values have keys of their own, which the
// viewer may be refused. The server turns all that into the lines of `muster config log`.

import { bytesOf, textOf } from "./bytes.js";
import { breakable, columns, h, show } from "./dom.js";
import { age, matches, plural } from "./format.js";
import { attempt } from "./freshness.js";
import { judge, range } from "./gateway.js";
import { sleep } from "./link.js";
import { Mirror } from "./mirror.js";
import { coerce, json } from "./registry.js";
import { verdict } from "./state.js";

const PREFIX = "/muster/config/";
// Twice the length of the log.
const KEYS_MAX = 200;
// A setting may be written some other way, which no watch of the log shows.
const POLL_MS = 2_000;
// A browser has six connections to a server, and the watches need some.
const BATCH = 3;

class Log extends Mirror {
  async follow(signal, link) {
    // The first call comes from the constructor of Mirror, before the view has set `redraw`.
    await sleep(0);
    return Promise.race([super.follow(signal, link), this.followValues(signal)]);
  }

  async followValues(signal) {
    const known = { values: new Map(), denied: new Set(), state: null };
    while (!signal.aborted) {
      const woken = new Promise((resolve) => (this.wake = resolve));
      if (this.listed) await attempt("changes", () => this.load(known));
      await Promise.race([woken, sleep(POLL_MS)]);
    }
  }

  /** Asks for the rows again if any key has been written. */
  async load(known) {
    const state = `${this.listed} ${this.next} ${(await range(PREFIX, "")).revision}`;
    if (state === known.state) return;
    const pairs = [...this.pairs.values()];
    const entries = pairs.flatMap(({ value }) => coerce({ keys: [""], edits: "" }, json(value)) ?? []);
    const lacking = entries.map(({ edits }) => edits).filter((key) => key && !known.values.get(key));
    for (const [key, pair] of await readAll(lacking, known.denied, {})) known.values.set(key, pair);
    const settings = await readAll([...new Set(entries.flatMap(({ keys }) => keys))], known.denied, { keys_only: true });
    const all = [...pairs, ...known.values.values()].filter(Boolean);
    const log = {
      pairs: Object.fromEntries(all.map(({ key, value, revision }) => [textOf(key), [textOf(value) ?? "", revision]])),
      revisions: Object.fromEntries(settings.map(([key, pair]) => [key, pair?.revision ?? 0])),
    };
    this.rows = (await judge({ log })).changes;
    known.state = state;
    this.redraw();
  }
}

/** Returns [key, pair or undefined] for each key that the viewer may read, and adds the others to `denied`. */
const readAll = async (keys, denied, options) => {
  // Not one transaction, which `muster ui` passes on only after a login.
  const read = async (key) => {
    try {
      return [[key, (await range(bytesOf(key), "", options)).pairs[0]]];
    } catch (error) {
      if (error.status !== 403) throw error;
      denied.add(key);
      return [];
    }
  };
  const [wanted, found] = [keys.filter((key) => !denied.has(key)), []];
  while (wanted.length > 0) found.push(...(await Promise.all(wanted.splice(0, BATCH).map(read))).flat());
  return found;
};

export class Changes {
  static hint = "Search keys, values, users, messages…";

  constructor({ root, linked, changed }) {
    this.log = Object.assign(new Log({ prefix: PREFIX, keysMax: KEYS_MAX, linked, changed: () => this.log.wake?.() }), { redraw: changed });
    Object.assign(this, { root, link: this.log.link });
  }

  draw(query) {
    const { rows } = this.log;
    if (!rows) return;
    const found = rows.filter((one) => matches([one, String(one.number)], query));
    const list = [
      h("p.summary", h("strong", plural(rows.length, "change"))),
      found.length === 0
        ? h("p.empty", `No results for “${query}”.`)
        : h("table.list.changes", columns("State", "Change", "Difference", "By", "Age"), found.map(row)),
    ];
    show(this.root, rows.length > 0 ? list : h("p.empty", h("code", "muster config set"), " tries a setting before it is written."));
  }
}

const row = (one) =>
  h(
    "tbody",
    { "data-key": one.number },
    h(
      "tr",
      h("td.status", verdict(one)),
      h("th", { scope: "row" }, `${one.number} ${one.message}`),
      h("td.mono.diff", one.lines.map((line) => h({ "- ": "del", "+ ": "ins" }[line.slice(0, 2)] ?? "span", breakable(line)))),
      h("td.muted", one.by),
      h("td.muted.short", { title: one.time }, age(one.time)),
    ),
  );
