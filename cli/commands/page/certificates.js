// The Certificates view: the rows of `muster certs`, from what the store and the front ends report.

import { breakable, columns, h } from "./dom.js";
import { duration, matches, plural } from "./format.js";
import { sourceText } from "./routes.js";
import { problemRow, tally, verdict } from "./state.js";

export const PREFIX = "/muster/certificates/";
const ROWS_MAX = 400;

/** A row of the local CA has the CA's dates, not those of the host's certificate. */
export const validity = ({ source, not_after: end }) => {
  if (source === "local") return "renewed automatically";
  const left = (Date.parse(end) - Date.now()) / 1000;
  return end && `until ${end.slice(0, 10)}${left > 0 ? ` (${duration(left)})` : ""}`;
};

export const draw = (all, query) => {
  if (all.length === 0) {
    return h(
      "div.empty",
      h("p", "No certificates."),
      h("p", h("code", "muster up --proxy --acme EMAIL"), " orders them, and ", h("code", "muster certs import PATH"), " adds yours."),
    );
  }
  const found = all.filter((one) => matches([one, sourceText(one.source), validity(one)], query));
  return [
    h("p.summary", h("strong", plural(all.length, "certificate")), tally(all)),
    found.length === 0
      ? h("p.empty", `No results for “${query}”.`)
      : h("table.list.certificates", columns("State", "Names", "Source", "Issuer", "Valid"), found.slice(0, ROWS_MAX).map(row)),
    found.length > ROWS_MAX && h("p.empty", `${plural(found.length - ROWS_MAX, "more certificate")}: search for them.`),
    h("p.muted.after", h("code", "muster certs"), " also asks each proxy which certificate it serves."),
  ];
};

const row = (one) =>
  h(
    "tbody",
    h(
      "tr",
      h("td.status", verdict(one)),
      h("th.row", { scope: "row", tabindex: -1 }, breakable(one.names.join(", ") || one.name)),
      h("td.short", sourceText(one.source)),
      h("td.muted", one.issuer),
      h("td.muted.short", validity(one)),
    ),
    problemRow(one, 4),
  );
