// The Grants view: what each grant reaches, with the open connections and the problems that its hosts report.

import { breakable, columns, h, show } from "./dom.js";
import { matches, plural } from "./format.js";
import { REGISTRY, toEntry } from "./registry.js";
import { Report } from "./report.js";
import { findings, problemRow, verdict } from "./state.js";

// A key for each grant and for each host.
const KEYS_MAX = 2_000;

export class Grants {
  static hint = "Search grants, services, prefixes…";

  constructor({ root, linked, changed }) {
    this.root = root;
    this.report = new Report({ prefix: "/muster/grants/", registry: REGISTRY, keysMax: KEYS_MAX, linked, changed });
    this.link = this.report.link;
  }

  draw(query) {
    if (!this.report.result) return;
    const { count, rows, problems } = this.report.result.grants;
    const found = rows.filter((one) => matches(one, query));
    const list = [
      h("p.summary", h("strong", plural(count, "grant"))),
      found.length === 0
        ? h("p.empty", `No results for “${query}”.`)
        : h("table.list", columns("State", "Grant", "Reaches", "From", "Open connections"), found.map(row)),
    ];
    const none = h("p.empty", h("code", "muster grant add"), " gives a container keys, or a service on any host.");
    show(this.root, findings(problems.filter((one) => matches(one, query))), count === 0 ? none : list);
  }
}

const row = (one) => {
  const { name, service, hosts, open } = one;
  const reaches = breakable(one.reaches);
  const href = service && toEntry("service", REGISTRY, service.replace(":", "-"));
  return h(
    "tbody",
    { "data-key": `${name}/${service ?? ""}` },
    h(
      "tr",
      h("td.status", verdict(one)),
      h("th", { scope: "row" }, name),
      h("td.mono", { "data-label": "Reaches" }, href ? h("a.row", { href }, reaches) : reaches),
      h("td.muted", { "data-label": "From" }, hosts),
      h("td", { "data-label": "Open connections" }, open.join(", ") || "none"),
    ),
    problemRow(one, 4),
  );
};
