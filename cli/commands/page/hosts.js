// The Hosts view: the fleet's hosts and those known from agents, or one host with its agents (agents.js).

import * as agents from "./agents.js";
import { fromPath, shown } from "./bytes.js";
import { breakable, columns, h, show } from "./dom.js";
import { matches, plural } from "./format.js";
import { REGISTRY, toHost } from "./registry.js";
import { FLEET, Report } from "./report.js";
import { findings, problemRow, tally, verdict } from "./state.js";

// 2,000 agents: a thousand hosts.
const AGENTS_MAX = 2_000;

export class Hosts {
  static hint = "Search hosts, containers, files…";

  constructor({ root, section, path, linked, changed }) {
    this.root = root;
    this.report = new Report({ prefix: "/muster/status/", registry: REGISTRY, withAgents: true, keysMax: AGENTS_MAX, linked, changed });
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
    if (!report.result) return;
    const { hosts, notes } = report.result;
    const own = Map.groupBy(report.result.agents, ({ node }) => node);
    const back = h("nav.crumbs", { "aria-label": "Hosts" }, h("a", { href: "#/hosts" }, "all hosts"));
    const content = {
      agents: () => [back, agents.drawAll(report.result.agents, query)],
      host: () => [back, one(name, hosts, own.get(name) ?? [], query)],
      hosts: () => [list(hosts, notes, (host) => matches([host, own.get(host.name)], query), query), report.drawDenied(...FLEET)],
    };
    show(this.root, report.drawLimits(), content[section]());
  }
}

const list = (all, notes, isFound, query) => {
  const found = all.filter(isFound);
  if (all.length === 0) return agents.none();
  return [
    h("p.summary", h("strong", plural(all.length, "host")), tally(all), h("a", { href: "#/agents" }, "all agents and files")),
    findings(notes),
    found.length === 0 ? h("p.empty", `No results for “${query}”.`) : table(found),
    !all.some(({ role }) => role) && h("p.muted.after", h("code", "muster invite"), " prints the command that adds a host."),
  ];
};

const one = (name, hosts, own, query) => {
  const host = hosts.find((host) => host.name === name);
  const found = own.filter((agent) => matches(agent, query));
  return [
    h("h2.title", breakable(name)),
    findings(host?.problems.filter((problem) => matches(problem, query))),
    host ? table([{ ...host, problems: [] }]) : h("p.empty", "No host has this name."),
    found.length > 0 && [h("h3", "Agents"), agents.draw(found)],
    host && !matches([host, own], query) && h("p.empty", `No results for “${query}”.`),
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
        h("th", { scope: "row" }, h("a.row", { href: toHost(host.name) }, breakable(host.name))),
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
