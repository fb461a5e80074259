// Instance states: their sort order (worst first) and their badges.

import { h } from "./dom.js";
import { TONES } from "./registry.js";

export const STATES = ["down", "maintenance", "draining", "starting", "up"];

export const rank = ({ state }) => STATES.indexOf(state);

export const state = (word, text = word) => h(`span.state.${TONES[word] ?? "warn"}`, text);
