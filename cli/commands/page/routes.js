// The list of routes, in the order of the report: the worst first. Containers without their route lead it.

import { breakable, columns, h } from "./dom.js";
import { matches, plural } from "./format.js";
import { toEntry, toHost, toList } from "./registry.js";
import { findings, problemRow, tally, verdict } from "./state.js";

// 400 rows render in a few milliseconds; the search finds the rest.
const ROWS_MAX = 400;

const SOURCES = { acme: "ACME", local: "local CA" };

/** Where a certificate comes from, in words. */
export const sourceText = (source) => SOURCES[source] ?? source;

export const draw = ({ routes, unrouted, route_problems: problems }, prefix, query) => {
  const [found, others] = [unrouted, problems].map((all) => all.filter((one) => matches(one, query)));
  return [
    findings(others.slice(0, ROWS_MAX)),
    drawUnrouted(found),
    (routes.length > 0 || found.length === 0) && drawRoutes(routes, prefix, query, found.length > 0),
  ];
};

/** The containers that ask for a route and do not get it. */
const drawUnrouted = (all) =>
  all.length > 0 && [
    h("p.summary", h("strong", `${plural(all.length, "container")} with a missing route`)),
    h("table.list.unrouted", columns("State", "Container", "Host"), all.slice(0, ROWS_MAX).map(unroutedRow)),
  ];

const unroutedRow = (one) =>
  h(
    "tbody",
    h(
      "tr",
      h("td.status", verdict(one)),
      h("th", { scope: "row" }, h("a.row", { href: toHost(one.node) }, breakable(one.container))),
      h("td", h("a.quiet", { href: toHost(one.node) }, breakable(one.node))),
    ),
    problemRow(one, 2),
  );

const drawRoutes = (all, prefix, query, hasOtherResults) => {
  const found = all.filter((route) => matches([route, Object.keys(route.rivals), sourceText(route.https)], query));
  if (all.length === 0) {
    return h(
      "div.empty",
      h("p", "No container claims a host name."),
      h("p", "Claim one with a label: ", h("code", "muster.route=shop.localhost")),
      h("p", "Containers without a route are under ", h("a", { href: toList("services", prefix) }, "Services"), "."),
    );
  }
  return [
    h("p.summary", h("strong", plural(all.length, "route")), tally(all)),
    found.length === 0 && !hasOtherResults && h("p.empty", `No results for “${query}”.`),
    found.length > 0 &&
      h(
        "table.list.routes",
        columns("State", "Route", "Service", "Instances", "Certificate", h("span.unseen", "Site")),
        found.slice(0, ROWS_MAX).map((route) => row(route, prefix)),
      ),
    found.length > ROWS_MAX && h("p.empty", `${plural(found.length - ROWS_MAX, "more route")}: search for them.`),
    h("p.muted", "This page sends no requests. ", h("code", "muster explain"), " tests whether a route answers."),
  ];
};

/** A link to the route's site, in a new tab. */
export const site = ({ url, text }, label) =>
  url && h("a", { href: url, target: "_blank", rel: "noreferrer", "aria-label": `open ${text}` }, breakable(label), "\u00a0↗");

/** The cell that leads to a route's page. */
export const heading = ({ name, text, notes }, prefix) =>
  h("th", { scope: "row" }, h("a.row", { href: toEntry("route", prefix, name) }, breakable(text)), notes && [" ", h("small.notes", notes)]);

const row = (route, prefix) => {
  const { name, service, up, total, https } = route;
  return h(
    "tbody",
    { "data-key": name },
    h(
      "tr",
      h("td.status", verdict(route)),
      heading(route, prefix),
      h("td", h("a.quiet", { href: toEntry("service", prefix, service) }, breakable(service))),
      h("td.muted.short", total === 0 ? "none" : up < total ? `${up} of ${total} up` : `${up} up`),
      h("td.muted.short", https && sourceText(https)),
      h("td.site", site(route, "open")),
    ),
    problemRow(route, 5),
  );
};
