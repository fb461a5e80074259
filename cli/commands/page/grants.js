// The Grants view: what each grant reaches, with the open connections and the problems that its hosts report.

import { shown } from "./bytes.js";
import { finding } from "./chain.js";
import { columns, h, show } from "./dom.js";
import { holds, plural } from "./format.js";
import { Mirror } from "./mirror.js";
import { REGISTRY, coerce, json, toEntry } from "./registry.js";
import { problemRow, verdict } from "./state.js";
import { survey } from "./survey.js";

const PREFIX = "/muster/grants/";
// A key for each grant and for each host.
const KEYS_MAX = 2_000;
const GRANT = { read: [""], write: [""], register: [""], connect: [""], hosts: [""] };
const SOCKET = { open: 0, problem: "", failure: "" };

export class Grants {
  static hint = "Search grants, services, prefixes…";

  constructor({ root, linked, changed }) {
    this.root = root;
    this.mirror = new Mirror({ prefix: PREFIX, keysMax: KEYS_MAX, linked, changed });
    this.link = this.mirror.link;
  }

  /** The values below one part of the prefix, each after the rest of its key. */
  below(part) {
    const pairs = [...this.mirror.pairs.values()].filter(({ key }) => key.startsWith(PREFIX + part));
    const named = pairs.map(({ key, value }) => [shown(key.slice(PREFIX.length + part.length)), json(value) ?? {}]);
    return named.toSorted(([one], [other]) => one.localeCompare(other));
  }

  draw(query) {
    if (!this.mirror.listed) return;
    const [grants, usages] = [this.below("rights/"), this.below("usage/")];
    const all = grants.flatMap(([name, grant]) => sockets(name, coerce(GRANT, grant), usages));
    const found = all.filter(({ name, reaches, hosts }) => holds([name, reaches, hosts].join("\n"), query));
    const list = [
      h("p.summary", h("strong", plural(grants.length, "grant"))),
      found.length === 0
        ? h("p.empty", `No results for “${query}”.`)
        : h("table.list", columns("State", "Grant", "Reaches", "From", "Open connections"), found.map(row)),
    ];
    const none = h("p.empty", h("code", "muster grant add"), " gives a container keys, or a service on any host.");
    show(this.root, survey.result?.calls.map((one) => finding("bad", one)), grants.length === 0 ? none : list);
  }
}

/** One entry for a grant's keys, and one for each of its services. */
const sockets = (name, grant, usages) => {
  const socket = (reaches, service) => {
    const reports = usages.flatMap(([host, usage]) => {
      const use = usage.grants?.[name];
      const report = coerce(SOCKET, service ? use?.services?.[service] : use);
      return report ? [{ ...report, host, problem: report.problem || report.failure || coerce(SOCKET, use).problem }] : [];
    });
    return { name, reaches, service, reports, hosts: grant.hosts.join(", ") || "all members" };
  };
  const keys = ["read", "write", "register"].flatMap((kind) => grant[kind].map((one) => `${kind} ${one}`));
  return [...(keys.length > 0 ? [socket(keys.join(", "))] : []), ...grant.connect.map((one) => socket(one, one))];
};

const row = ({ name, reaches, service, reports, hosts }) => {
  const failing = reports.find(({ problem }) => problem);
  const problem = reports.length === 0 ? "No host reports this grant." : failing && `${failing.host}: ${failing.problem}`;
  const state = problem ? { tone: "bad", state: "failing", problem } : { tone: "good", state: "ready" };
  const open = reports.filter(({ open }) => open > 0).map(({ host, open }) => `${open} on ${host}`);
  return h(
    "tbody",
    { "data-key": `${name}/${service ?? ""}` },
    h(
      "tr",
      h("td.status", verdict(state)),
      h("th", { scope: "row" }, name),
      h("td.mono", service ? h("a.row", { href: toEntry("service", REGISTRY, service.replace(":", "-")) }, reaches) : reaches),
      h("td.muted", hosts),
      h("td", open.join(", ") || "none"),
    ),
    problemRow(state, 4),
  );
};
