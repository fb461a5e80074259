// Finds the keys below a folder whose names contain some words. The store can only list by prefix, so the names are read.

import { readableBelow } from "./account.js";
import { shown } from "./bytes.js";
import { holds } from "./format.js";
import { range } from "./gateway.js";

// 10,000 names are about a megabyte.
export const SEARCHED_MAX = 10_000;

/**
 * Returns entries like those of `levelOf`. A folder whose name matches stands for all its keys.
 * @param {string} folder
 * @param {string} query
 * @param {number} maxItems
 */
export const find = async (folder, query, maxItems) => {
  /** @type {{ key: string, revision?: number, count?: number }[]} */
  const entries = [];
  let [revision, left, isPartial] = [0, SEARCHED_MAX, false];
  for (const [from, end] of readableBelow(folder)) {
    const page = await range(from, end, { limit: Math.max(left, 1), keys_only: true, ...(revision && { revision }) });
    revision ||= page.revision;
    left -= page.pairs.length;
    isPartial ||= page.more;
    for (const pair of page.pairs) {
      const key = matchIn(pair.key, folder.length, query);
      const last = entries.at(-1);
      if (!key) continue;
      if (key === pair.key) entries.push({ key, revision: pair.revision });
      else if (last?.count && last.key === key) last.count += 1;
      else entries.push({ key, count: 1 });
    }
  }
  return { entries: entries.slice(0, maxItems), isMore: entries.length > maxItems, revision, isPartial };
};

// A key can have 700,000 levels.
const LEVELS_MAX = 20;

/**
 * The outermost folder after `start` that matches, or else the key if it matches.
 * @param {string} key
 * @param {number} start
 * @param {string} query
 */
const matchIn = (key, start, query) => {
  if (!holds(shown(key), query)) return null;
  let end = Math.max(start, 1);
  for (let level = 0; level < LEVELS_MAX; level += 1) {
    end = key.indexOf("/", end) + 1;
    if (end === 0) break;
    if (holds(shown(key.slice(0, end)), query)) return key.slice(0, end);
  }
  return key;
};
