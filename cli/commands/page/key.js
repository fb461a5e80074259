// The detail pane of one key: value, history, and edit controls for users with write permission.

import { account, mayWrite } from "./account.js";
import { shown, textOf, toPath } from "./bytes.js";
import { breakable, h, show } from "./dom.js";
import { Draft } from "./draft.js";
import { range } from "./gateway.js";
import { History } from "./history.js";
import { Secrets } from "./secrets.js";
import { readable } from "./value.js";
import { number, size } from "./format.js";

// 32 KiB: a few hundred lines. A button shows the rest.
const SHOWN_BYTES = 32 * 1024;

export class Key {
  /** `draft` is the open form. For a new key, `key` is "". */
  constructor(key, changed, draft = null) {
    Object.assign(this, { key, changed, draft, history: new History(key), secrets: new Secrets(changed) });
    /** The current pair; null if the key does not exist; undefined while loading or denied (`cause` has the error). */
    this.pair = key ? undefined : null;
    this.cause = null;
    /** Revision whose diff is expanded. */
    this.unfolded = null;
    /** Ids of long values that are shown in full. */
    this.expanded = new Set();
    /** Selector to focus after the next draw; null keeps the focus. */
    this.focus = draft && "input, textarea";
  }

  /** Reads the key. Returns the read revision, or undefined for a new or forbidden key. */
  async fetchPair() {
    if (!this.key) return undefined;
    try {
      const { pairs, revision } = await range(this.key, "");
      Object.assign(this, { pair: pairs[0] ?? null, cause: null });
      return revision;
    } catch (cause) {
      // A 403 must not fail the view: the user may be allowed to read the other keys.
      if (cause.status !== 403) throw cause;
      Object.assign(this, { pair: undefined, cause });
      this.forget();
      this.changed();
      return undefined;
    }
  }

  /** Drops the loaded history after the store was recreated or access was revoked. */
  forget() {
    Object.assign(this, { history: new History(this.key), secrets: new Secrets(this.changed), drawn: null });
  }

  /** Loads the key's history. */
  async loadHistory(revision, signal) {
    await this.history.read(this.pair, revision, signal, () => {
      this.unfolded ??= this.history.steps.find(({ isDeletion }) => !isDeletion)?.revision ?? null;
      this.changed();
    });
  }

  /** Handles a button. Returns true if data must be fetched again. */
  do(action, name) {
    const { pair } = this;
    if (action === "version") this.unfolded = this.unfolded === Number(name) ? -1 : Number(name);
    else if (action === "all") this.expanded.add(name);
    else if (action === "reveal") this.secrets.isRevealed = !this.secrets.isRevealed;
    else if (action === "older") this.history.maxItems += 10;
    else if (action === "edit") this.write(new Draft({ pair, text: textOf(pair.value) }), "textarea");
    else if (action === "delete") this.write(new Draft({ pair, isDelete: true }), "[data-do=leave]");
    else if (action === "leave") this.write(null, "[data-do=edit], [data-do=delete]");
    return action === "older";
  }

  write(draft, focus) {
    Object.assign(this, { draft, focus });
    this.changed();
  }

  async submit(form) {
    const { draft } = this;
    if (draft.isSaving) return;
    const saved = draft.save(form.elements, this.pair);
    this.changed();
    const key = await saved;
    // The user may have closed this form and opened another while it was saving.
    if (this.draft !== draft) return;
    if (key === null) this.changed();
    else if (this.key) this.do("leave");
    // The user switched views: do not navigate, only reset the form.
    else if (!form.isConnected) this.write(new Draft({ folder: draft.folder }), "input");
    // Replace the history entry so that Back skips the form.
    else location.replace(`#/key/${toPath(key)}`);
  }

  /** `folder` is the target of the back link. Skips drawing if nothing has changed. */
  draw(element, folder) {
    const { pair, draft, history, unfolded, expanded, secrets } = this;
    const { steps, createRevision, isMore, isCompacted } = history;
    const revisions = steps.map(({ revision }) => revision);
    const access = [account.name, mayWrite(this.key)];
    const past = [createRevision, isMore, isCompacted, unfolded, expanded.size, revisions, secrets.isRevealed, secrets.answers];
    const form = draft && [draft.id, draft.problem, draft.isSaving];
    const state = JSON.stringify([folder, `${pair?.revision ?? pair}`, past, access, form]);
    if (this.drawn === state) return;
    this.drawn = state;
    if (this.key) show(element, this.parts(folder));
    else show(element, h("h2", { "data-key": "new" }, "New key"), draft.draw());
    if (!this.focus) return;
    const target = element.querySelector(this.focus);
    target?.focus();
    // Put the cursor after the folder name or the byte order mark.
    if (target?.name) target.selectionStart = target.value.search(target.name === "key" ? /$/ : /[^\ufeff]|$/);
    this.focus = null;
  }

  parts(folder) {
    const { pair, draft, history, cause, secrets } = this;
    const last = pair ?? history.steps.find(({ isDeletion }) => !isDeletion);
    let missing = last ? `This key was deleted.${draft ? "" : " Its last value:"}` : "There is no such key.";
    if (pair === undefined) missing = cause ? `${account.name} cannot read this: ${cause.message}.` : "loading…";
    return [
      h("p.back", { "data-key": "back" }, h("a", { href: `#/keys/${toPath(folder)}` }, "‹ keys")),
      h("h2.mono", { "data-key": "name" }, breakable(shown(this.key))),
      pair ? this.facts() : h(pair === null || cause ? "p.error" : "p.muted", { "data-key": "facts" }, missing),
      secrets.hasAny &&
        h("p", { "data-key": "reveal" }, h("button", { "data-do": "reveal" }, secrets.isRevealed ? "Hide secrets" : "Show secrets")),
      draft ? draft.draw(draft.hasConflict && pair && this.value("now", pair)) : last && this.value("now", last),
      history.steps.length > 0 && history.draw(this.unfolded, secrets, (id, step) => this.value(id, step)),
    ];
  }

  facts() {
    const { value, revision, version, created, lease } = this.pair;
    const isText = textOf(value) !== null && !value.includes("\r");
    return h(
      "p.facts",
      { "data-key": "facts" },
      h("span", `revision ${number(revision)}`),
      h("span", `version ${number(version)}`),
      h("span", `created at revision ${number(created)}`),
      h("span", size(value.length)),
      lease && h("span", `lease ${lease.toString(16)}`),
      mayWrite(this.key) &&
        !this.draft &&
        h(
          "span.actions",
          isText && h("button", { "data-do": "edit" }, "Edit"),
          h("button", { "data-do": "delete" }, "Delete"),
        ),
    );
  }

  /** Draws the formatted value of a pair, truncated if it is long. */
  value(id, pair) {
    const value = this.secrets.of(pair);
    if (value === undefined) return h("p.muted", { "data-key": `unchecked ${id}` }, "checking for secrets…");
    const isExpanded = this.expanded.has(id) || value.length <= SHOWN_BYTES;
    const kept = isExpanded ? value : value.slice(0, SHOWN_BYTES);
    const { text, kind } = readable(value, kept);
    return h(
      "div.value",
      { "data-key": `value ${id}` },
      h("pre", { tabindex: 0, "aria-label": "Value" }, text || h("i", "empty")),
      kind && h("p.muted", kind),
      !isExpanded && h("button.row.plain", { "data-do": "all", "data-name": id }, `show all ${size(value.length)}`),
    );
  }
}
