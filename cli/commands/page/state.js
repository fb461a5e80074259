// Draws the states and problems of the report. Their words, colours and order are the report's.

import { bytesOf, toPath } from "./bytes.js";
import { breakable, h } from "./dom.js";
import { number } from "./format.js";

// Below a row of a list; the row's own page has all.
const PROBLEMS_MAX = 3;
// Each key in "(the value of /a or /b)" and "the value of /a: …"; see confd/templates/src/render/tree/rejected.rs.
const REJECTED_KEY = /(?<=the value of (?:\/\S+ or )*)(\/\S+?)(?=\)(?:;|$)|: | or )/;

export const verdict = ({ tone, state }, text = state) => h(`span.state.${tone}`, text);

/** One badge for each verdict, with its count. */
export const tally = (all) =>
  [...Map.groupBy(all, ({ state }) => state)].map(([word, some]) => verdict(some[0], `${number(some.length)} ${word}`));

/** A text in which odd parts were in back quotes. */
export const withCode = (text) => text.split("`").map((part, at) => (at % 2 ? h("code", breakable(part)) : withKeys(part)));

/** Links the keys that an error of confd names. */
export const withKeys = (text) =>
  text.split(REJECTED_KEY).map((part, at) => (at % 2 ? h("a", { href: `#/key/${toPath(bytesOf(part))}` }, breakable(part)) : breakable(part)));

/** Problems and notes, each with its hint. */
export const findings = (problems = []) =>
  h(
    "div.findings",
    problems.map(({ tone, text, hint }) => h(`p.finding.${tone}`, h("strong", withCode(text)), h("span", withCode(hint)))),
  );

/** The line below a table row that says what is wrong, and what to do. `first` is the content of its first cell. */
export const problemRow = ({ problems = [] }, colspan, first = h("td")) =>
  problems.length > 0 &&
  h(
    "tr.problem",
    first,
    h(
      "td",
      { colspan },
      problems.slice(0, PROBLEMS_MAX).map(({ tone, text, hint }) => [h(`p.${tone}`, withCode(text)), hint && h("p.hint", withCode(hint))]),
      problems.length > PROBLEMS_MAX && h("p.muted", `and ${number(problems.length - PROBLEMS_MAX)} more`),
    ),
  );
