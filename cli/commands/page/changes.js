// The Changes view: the log of `muster config`, and the change in progress. Values have keys of their own, which the
// viewer may be refused.

import { bytesOf } from "./bytes.js";
import { columns, h, show } from "./dom.js";
import { age, holds, plural } from "./format.js";
import { range } from "./gateway.js";
import { Mirror } from "./mirror.js";
import { coerce, json } from "./registry.js";
import { verdict } from "./state.js";

const PREFIX = "/muster/config/";
// Twice the length of the log.
const KEYS_MAX = 200;
const ENTRY = { number: 0, time: "", user: "", host: "", message: "", keys: [""], edits: "", agents: 0, tried: 0 };

export class Changes {
  static hint = "Search keys, users, messages…";

  constructor({ root, linked, changed }) {
    Object.assign(this, { root, changed, edits: new Map() });
    this.mirror = new Mirror({ prefix: PREFIX, keysMax: KEYS_MAX, linked, changed, replaced: () => this.edits.clear() });
    this.link = this.mirror.link;
  }

  /** The values of an entry, once they have been read. Until then, and after a refusal, the row has only the keys. */
  values({ edits }) {
    if (!this.edits.has(edits)) {
      this.edits.set(edits, null);
      range(bytesOf(edits))
        .then(({ pairs }) => this.edits.set(edits, json(pairs[0].value)))
        .then(this.changed, () => null);
    }
    return this.edits.get(edits);
  }

  draw(query) {
    if (!this.mirror.listed) return;
    const pairs = [...this.mirror.pairs.values()];
    const below = (part) => pairs.filter(({ key }) => key.startsWith(PREFIX + part)).flatMap(({ value }) => coerce(ENTRY, json(value)) ?? []);
    const log = below("log/").toSorted((one, other) => other.number - one.number);
    const all = [...below("running").filter(({ number }) => number !== log[0]?.number), ...log];
    const found = all.filter(({ user, host, message, keys }) => holds([user, host, message, ...keys].join("\n"), query));
    const rows = found.map((entry) => (log.includes(entry) ? row(entry, true, this.values(entry)) : row(entry, false)));
    const list = [
      h("p.summary", h("strong", plural(log.length, "change"))),
      found.length === 0 ? h("p.empty", `No results for “${query}”.`) : h("table.list", columns("State", "Change", "Difference", "By", "Age"), rows),
    ];
    show(this.root, all.length > 0 ? list : h("p.empty", h("code", "muster config set"), " tries a setting before it is written."));
  }
}

const row = ({ number, time, user, host, message, keys, agents, tried }, isWritten, edits) => {
  const state = isWritten ? { tone: "good", state: "written" } : { tone: "warn", state: `on ${tried} of ${plural(agents, "agent")}` };
  const lines = (key) => {
    const line = (tag, sign, value) => typeof value === "string" && h(tag, `${sign} ${key}=${value}`);
    const shown = edits?.[key]?.shown;
    return shown ? [line("del", "-", shown[0]), line("ins", "+", shown[1])] : h("span", key);
  };
  return h(
    "tbody",
    { "data-key": number },
    h(
      "tr",
      h("td.status", verdict(state)),
      h("th", { scope: "row" }, `${number} ${message}`),
      h("td.mono.diff", keys.map(lines)),
      h("td.muted", `${user}@${host}`),
      h("td.muted", { title: time }, age(time)),
    ),
  );
};
