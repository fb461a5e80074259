// The Hosts view: the fleet's hosts and those known from agents, or one host with its agents (agents.js).

import * as agents from "./agents.js";
import { fromPath, shown } from "./bytes.js";
import { columns, h, show } from "./dom.js";
import { holds, plural } from "./format.js";
import { REGISTRY, agentOf, toHost } from "./registry.js";
import { FLEET, Report } from "./report.js";
import { problemRow, tally, verdict } from "./state.js";

// 2,000 agents: a thousand hosts.
const AGENTS_MAX = 2_000;

export class Hosts {
  static hint = "Search hosts, files, errors…";

  constructor({ root, section, path, linked, changed }) {
    this.root = root;
    this.report = new Report({ prefix: "/muster/status/", registry: REGISTRY, others: FLEET, keysMax: AGENTS_MAX, linked, changed });
    this.link = this.report.link;
    this.go(section, path);
  }

  /** `section` is `hosts`, `host`, or `agents` for those of all hosts. */
  go(section, path) {
    Object.assign(this, { section, name: shown(fromPath(path)) });
    this.root.className = section;
    scrollTo(0, 0);
    return false;
  }

  leave() {
    location.hash = "#/hosts";
  }

  draw(query) {
    const { report, section, name } = this;
    if (!report.listed) return;
    const { hosts, notes } = report.result ?? {};
    const all = [...report.pairs.values()].map(agentOf).filter(Boolean);
    const back = h("nav.crumbs", { "aria-label": "Hosts" }, h("a", { href: "#/hosts" }, "all hosts"));
    const content = {
      agents: () => [back, agents.drawAll(all, query)],
      host: () => hosts && [back, one(name, hosts, all.filter(({ node }) => node === name))],
      hosts: () => hosts && [list(hosts, notes, query), report.drawDenied(...FLEET)],
    };
    show(this.root, report.drawLimits(), content[section]());
  }
}

const list = (all, notes, query) => {
  const found = all.filter((host) => holds(Object.values(host).join("\n"), query));
  if (all.length === 0) return agents.none();
  return [
    h("p.summary", h("strong", plural(all.length, "host")), tally(all), h("a", { href: "#/agents" }, "all agents and files")),
    notes.map((note) => h("p.warn", note)),
    found.length === 0 ? h("p.empty", `No results for “${query}”.`) : table(found),
    !all.some(({ role }) => role) && h("p.muted.after", h("code", "muster invite"), " prints the command that adds a host."),
  ];
};

const one = (name, hosts, own) => {
  const host = hosts.find((host) => host.name === name);
  return [
    h("h2.title", name),
    host ? table([host]) : h("p.empty", "No host has this name."),
    own.length > 0 && [h("h3", "Agents"), agents.draw(own)],
  ];
};

const table = (hosts) => {
  const isFleet = hosts.some(({ role }) => role);
  const names = ["State", "Host", "Address", ...(isFleet ? ["Role"] : []), "Runs", "Instances", "Version"];
  const row = (host) =>
    h(
      "tbody",
      { "data-key": host.name },
      h(
        "tr",
        h("td.status", verdict(host)),
        h("th", { scope: "row" }, h("a.row", { href: toHost(host.name) }, host.name)),
        h("td.mono.short", host.address),
        isFleet && h("td.short", host.role),
        h("td.muted", host.parts.join(", ")),
        h("td.muted.short", host.instances !== null && plural(host.instances, "instance")),
        h("td.muted.short", host.version),
      ),
      problemRow(host, names.length - 1),
    );
  return h("table.list.hosts", columns(...names), hosts.map(row));
};
