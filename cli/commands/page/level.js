// Reads and watches the part of one key tree level that the user may read.

import { readableBelow } from "./account.js";
import { endOf } from "./bytes.js";
import { range, stream } from "./gateway.js";

// 200 keys per request, without values.
const PAGE = 200;

/** Lists the keys and folders directly under `prefix`. Large folders are counted without reading their keys. */
export const levelOf = async (prefix, maxItems) => {
  const entries = [];
  let revision = 0;
  for (const [begin, end] of readableBelow(prefix)) {
    let from = begin;
    while (entries.length <= maxItems) {
      const page = await range(from, end, { limit: PAGE, keys_only: true, ...(revision && { revision }) });
      revision ||= page.revision;
      for (const pair of page.pairs) add(entries, pair, prefix);
      if (!page.more) break;
      from = `${page.pairs.at(-1).key}\0`;
      const last = entries.at(-1);
      if (!last.count) continue;
      const behind = endOf(last.key);
      const isAll = end !== "\0" && end <= behind;
      last.count += (await range(from, isAll ? end : behind, { count_only: true, revision })).count;
      if (isAll) break;
      from = behind;
    }
  }
  return { entries: entries.slice(0, maxItems), isMore: entries.length > maxItems, revision };
};

const add = (entries, { key, revision }, prefix) => {
  // A leading slash is part of the first name.
  const cut = key.indexOf("/", Math.max(prefix.length, 1));
  const folder = cut < 0 ? null : key.slice(0, cut + 1);
  const last = entries.at(-1);
  if (folder === null || folder === key) entries.push({ key, revision });
  else if (last?.count && last.key === folder) last.count += 1;
  else entries.push({ key: folder, count: 1 });
};

/** Resolves on the first change under `prefix` or to `key` at or after revision `since`. */
export const nextChange = async (prefix, key, since, signal) => {
  const creates = readableBelow(prefix).map(([from, end]) => ({ key: btoa(from || "\0"), range_end: btoa(end) }));
  if (key) creates.push({ key: btoa(key) });
  const requests = creates.map((create) => ({ create_request: { ...create, start_revision: since } }));
  for await (const reply of stream("watch", requests, signal)) if (reply.events || reply.canceled) return;
};
