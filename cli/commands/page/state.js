// Badges for instance states and for the report's verdicts, and the sort order of the states (worst first).

import { h } from "./dom.js";
import { number } from "./format.js";
import { TONES } from "./registry.js";

export const STATES = ["down", "silent", "maintenance", "draining", "starting", "up"];

export const rank = ({ state }) => STATES.indexOf(state);

export const state = (word, text = word) => h(`span.state.${TONES[word] ?? "warn"}`, text);

/** The badge of a route, front end, host or certificate. */
export const verdict = ({ tone, state }, text = state) => h(`span.state.${tone}`, text);

/** One badge for each verdict, with its count. */
export const tally = (all) =>
  [...Map.groupBy(all, ({ state }) => state)].map(([word, some]) => verdict(some[0], `${number(some.length)} ${word}`));

/** The line below a table row that says what is wrong. */
export const problemRow = ({ problem, tone }, colspan) =>
  problem && h("tr.problem", h("td"), h(`td.${tone}`, { colspan }, problem));
