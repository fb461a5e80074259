// The agents of one host or of all: their progress, and the revision and errors of each file.

import { breakable, columns, h } from "./dom.js";
import { toHost } from "./registry.js";
import { verdict, withKeys } from "./state.js";
import { age, matches, number, plural } from "./format.js";

export const draw = (agents) =>
  agents.sort((a, b) => (a.key < b.key ? 1 : -1)).map((agent) => ({ confd, dns, registrator })[agent.agent](agent));

export const none = () =>
  h(
    "div.empty",
    h("p", "No agents"),
    h("p", "No agent is running, or status publishing is disabled (", h("code", "--publish-status=false"), ")."),
  );

export const drawAll = (agents, query) => {
  const hosts = Map.groupBy(agents, ({ node }) => node);
  const files = agents.flatMap((agent) => agent.files);
  const stale = files.filter(({ failure }) => failure).length;
  const found = [...hosts].filter(([, agents]) => matches(agents, query));
  return [
    h(
      "p.summary",
      h("strong", plural(hosts.size, "host")),
      h("span", plural(agents.length, "agent")),
      h("span", plural(files.length, "file")),
      stale > 0 && h("span.state.bad", `${stale} stale`),
    ),
    agents.length === 0 && none(),
    agents.length > 0 && found.length === 0 && h("p.empty", `No results for “${query}”.`),
    found
      .sort(([a], [b]) => (a < b ? -1 : 1))
      .map(([node, agents]) =>
        h("section.host", { "data-key": node }, h("h2", h("a.row.quiet", { href: toHost(node) }, node)), draw(agents)),
      ),
  ];
};

const head = (agent, ...facts) =>
  h(
    "p.agent",
    h("strong", agent.agent),
    h("span", agent.program),
    h("span", `up ${age(agent.since)}`),
    facts.map((fact) => fact && h("span", fact)),
  );

const errorLine = ({ error }) => error && h("p.error", error);

const registrator = (agent) =>
  h(
    "div",
    { "data-key": agent.key },
    head(
      agent,
      plural(agent.containers, "container"),
      plural(agent.services, "service"),
      plural(agent.instances, "instance"),
      `last change at revision ${number(agent.revision)}`,
    ),
    agent.pending > 0 && h("p.error", `${plural(agent.pending, "container")} waiting to be synced`),
    errorLine(agent),
  );

const dns = (agent) =>
  h(
    "div",
    { "data-key": agent.key },
    head(agent, plural(agent.services, "service"), `synced to revision ${number(agent.revision)}`),
    errorLine(agent),
  );

const confd = (agent) =>
  h(
    "div",
    { "data-key": agent.key },
    head(agent, h("span.mono", breakable(agent.confdir)), `synced to revision ${number(agent.revision)}`),
    errorLine(agent),
    agent.files.length > 0 &&
      h("table.files", columns("State", "File", "Revision", "Content", "Age"), h("tbody", agent.files.map(file))),
    agent.left_out > 0 && h("p.muted", `and ${agent.left_out} more`),
  );

const file = ({ name, dest, state, tone, revision, content, succeeded, failure }) => [
  h(
    "tr",
    { "data-key": name },
    h("td.status", verdict({ tone, state })),
    h("td.file", { title: name }, breakable(dest || name)),
    h("td.revision", `revision ${number(revision)}`),
    h("td.content.mono", content),
    h("td.age", succeeded && `${age(succeeded)} ago`),
  ),
  failure &&
    h(
      "tr.reason",
      { "data-key": `${name}\0why` },
      h("td"),
      h(
        "td",
        { colspan: 4 },
        h("b", `${failure.outcome}${failure.since ? ` for ${age(failure.since)}` : ""}`),
        withKeys(`: ${failure.message}`),
      ),
    ),
];
