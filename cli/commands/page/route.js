// The view of one route: its problems, the steps of `muster explain`, its instances, front ends, certificate and options.

import { validity } from "./certificates.js";
import * as chain from "./chain.js";
import { breakable, columns, h } from "./dom.js";
import { matches, plural } from "./format.js";
import { toEntry, toHost, toList } from "./registry.js";
import { heading, site, sourceText } from "./routes.js";
import { hostLink, reasonRow } from "./service.js";
import { findings, problemRow, verdict, withCode } from "./state.js";

// 100 instances, those that are not up first; the search finds the rest.
const INSTANCES_MAX = 100;
// The step "instances" names them all.
const STEP_CHARS_MAX = 600;

const TONES = { ok: "good", note: "plain", failed: "bad" };

/** `route` is null if nothing claims `name`. */
export const draw = (name, route, prefix, query, traffic) => [
  h("nav.crumbs", { "aria-label": "Routes" }, h("a", { href: toList("routes", prefix) }, "all routes")),
  h("h2.title", breakable(route?.text ?? name)),
  route ? parts(route, prefix, query, traffic) : h("p.empty", "No container claims this route."),
];

const parts = (route, prefix, query, traffic) => [
  h(
    "p.summary",
    verdict(route),
    h("span", "service ", h("a.row", { href: toEntry("service", prefix, route.service) }, route.service)),
    site(route, route.url),
  ),
  findings(route.problems),
  h("div", chain.draw(route.chain, prefix)),
  traffic.draw(),
  h("h3", "Steps"),
  h("ol.steps", route.steps.map(step)),
  route.command && h("p.muted", "To send a request through each proxy, run ", h("code", route.command)),
  h("h3", "Instances"),
  instances(route, query),
  h("h3", "Proxies"),
  route.front_ends.length === 0
    ? h("p.muted", "None is known.")
    : h("table.list.front-ends", columns("State", "Proxy", "HTTP", "HTTPS"), route.front_ends.map(frontEnd)),
  h("h3", "Certificate"),
  route.certificate ? certificate(route.certificate) : h("p.muted", "None is known."),
  h("h3", "Options"),
  pairs("options", route.options),
  route.protected_paths.length > 0 && [
    h("h3", "Protected paths"),
    h("table.list.protected", columns("State", "Route", "Instances"), route.protected_paths.map((path) => protectedPath(path, prefix))),
  ],
];

const protectedPath = (path, prefix) =>
  h("tbody", h("tr", h("td.status", verdict(path)), heading(path, prefix), h("td.muted", path.up > 0 ? `${path.up} up` : "none is up")));

const step = ({ verdict, name, text }) =>
  h(
    `li.is-${verdict}`,
    verdict === "hint" ? h("span") : h(`span.state.${TONES[verdict]}`, verdict),
    h("b", name || verdict),
    h("span", withCode(clipped(text))),
  );

const clipped = (text) => (text.length > STEP_CHARS_MAX ? `${text.slice(0, STEP_CHARS_MAX)}…` : text);

const instances = (route, query) => {
  const found = route.instances.filter((one) => matches(one, query));
  const row = (one) =>
    h(
      "tbody",
      h(
        "tr",
        h("td.status", verdict(one)),
        h("th", { scope: "row" }, breakable(one.container), one.service !== route.service && h("small", ` of ${one.service}`)),
        h("td.mono", one.address),
        h("td", hostLink(one, true)),
      ),
      reasonRow(one, 3),
    );
  if (found.length === 0) return h("p.muted", query ? `No results for “${query}”.` : "None.");
  return [
    h("table.list.instances-of", columns("State", "Container", "Address", "Host"), found.slice(0, INSTANCES_MAX).map(row)),
    found.length > INSTANCES_MAX && h("p.muted", `${plural(found.length - INSTANCES_MAX, "more instance")}: search for them.`),
  ];
};

const frontEnd = (one) =>
  h(
    "tbody",
    h(
      "tr",
      h("td.status", verdict(one)),
      h("th", { scope: "row" }, h("a.row.quiet", { href: toHost(one.node) }, one.name)),
      h("td.mono", one.http && { "data-label": "HTTP" }, one.http),
      h("td.mono", one.https && { "data-label": "HTTPS" }, one.https),
    ),
    problemRow(one, 3),
  );

const certificate = (one) =>
  pairs("certificate", [
    ["State", one.problems ? h("span.bad", one.problems[0].text) : verdict(one)],
    ["Names", one.names.join(", ")],
    ["Source", sourceText(one.source)],
    ["Issuer", one.issuer],
    ["Valid", validity(one)],
  ]);

const pairs = (kind, all) =>
  h(`dl.pairs.${kind}`, all.filter(([, value]) => value).map(([name, value]) => [h("dt", name), h("dd", typeof value === "string" ? breakable(value) : value)]));
