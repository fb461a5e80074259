// The Keys view: one level of the key tree, loaded on demand, and the open key (key.js).

import { account } from "./account.js";
import { fromPath, shown, toPath } from "./bytes.js";
import { breakable, h, show } from "./dom.js";
import { Draft, unsavedDraft } from "./draft.js";
import { SEARCHED_MAX, find } from "./find.js";
import { forget } from "./freshness.js";
import { Key } from "./key.js";
import { levelOf, nextChange } from "./level.js";
import { Link, sleep } from "./link.js";
import { SOURCE } from "./secrets.js";
import { number, plural } from "./format.js";

// 100 entries fill a few screens; a button loads more.
const ENTRIES = 100;
// 500 ms between a change and the next read: two refreshes per second are enough under constant churn.
const REFRESH_MS = 500;
// A search reads many more keys.
const SEARCH_REFRESH_MS = 3_000;
// Breadcrumbs link the 20 innermost folders. Each link holds its whole path, and a key can have 700,000 levels.
const CRUMBS_MAX = 20;

export class Keys {
  static hint = "Search keys, or go to a /prefix…";

  constructor({ root, section, path, linked, changed }) {
    Object.assign(this, { changed, open: null, scroll: 0 });
    root.classList.add("with-list");
    this.list = root.appendChild(h("section.list", { "aria-label": "Keys" }));
    this.detail = root.appendChild(h("section.detail", { "aria-label": "Key" }));
    this.go(section, path);
    this.link = new Link((signal, link) => Promise.race([this.follow(signal, link), link.probe(signal)]), linked);
  }

  /** Navigates to a folder (`keys`), a key (`key`) or the form for a new key (`new`). */
  go(section, path) {
    const bytes = fromPath(path);
    const before = this.open;
    if (section === "key") {
      // Keep the list while the user steps through its keys.
      if (this.folder === undefined || !bytes.startsWith(this.prefix)) this.enter(above(bytes));
      if (this.open?.key !== bytes) this.open = new Key(bytes, this.changed, unsavedDraft({ key: bytes }));
    } else {
      if (this.folder !== bytes) this.enter(bytes);
      const isNew = section === "new" && account.writable.length > 0;
      this.open = isNew ? new Key("", this.changed, unsavedDraft({ folder: bytes }) ?? new Draft({ folder: bytes })) : null;
    }
    if (this.open !== before) forget(SOURCE);
    this.turn();
    this.link?.run();
    // True if the search text still applies to the list.
    return section === "key" && (this.searchPrefix !== null || this.query !== "");
  }

  enter(folder) {
    Object.assign(this, { folder, searchPrefix: null, query: "", entries: null, isMore: false, maxItems: ENTRIES });
  }

  /** Switches between the list and a key, restoring the position in the list. */
  turn() {
    const { classList } = this.detail.parentElement;
    const isOpen = this.open !== null;
    if (classList.contains("is-open") === isOpen) return;
    if (isOpen) this.scroll = scrollY;
    classList.toggle("is-open", isOpen);
    // On a phone only one of the two panes is visible.
    if (this.list.checkVisibility() !== this.detail.checkVisibility()) scrollTo(0, isOpen ? 0 : this.scroll);
    if (!isOpen) this.list.querySelector("[aria-current]")?.focus({ preventScroll: true });
  }

  /** A text that starts with "/" is a prefix. Any other is looked for in the keys below the folder. */
  search(text, isTyped) {
    // On a phone, the results take the place of the open key.
    this.list.parentElement.classList.toggle("is-searching", isTyped && text !== "");
    const [searchPrefix, query] = text.startsWith("/") ? [fromPath(text), ""] : [null, text];
    if (searchPrefix === this.searchPrefix && query === this.query) return;
    Object.assign(this, { searchPrefix, query, maxItems: ENTRIES });
    this.link.run();
  }

  /** Hides the open key's secrets again when the user leaves the view. */
  conceal() {
    if (!this.open) return;
    this.open.secrets.isRevealed = false;
    this.draw();
  }

  get prefix() {
    return this.searchPrefix ?? this.folder;
  }

  /** Whether a form with unsaved input is open. */
  get isWriting() {
    return Boolean(this.open?.draft);
  }

  type(form) {
    this.open.draft.note(form.elements);
  }

  do(action, name) {
    if (action === "leave") this.open.draft?.discard();
    if (action === "new") location.hash = `#/new/${toPath(this.folder)}`;
    else if (action === "leave") this.leave();
    else if (action === "entries") this.maxItems += ENTRIES;
    else if (!this.open.do(action, name)) return;
    this.link.run();
  }

  async submit(form) {
    await this.open.submit(form);
    this.link.run();
  }

  /** Closes a form without changes, or else the key, or else moves to the parent folder. */
  leave() {
    if (this.open?.draft && this.open.key && !this.open.draft.isUnsaved) this.open.do("leave");
    else location.hash = `#/keys/${toPath(this.open ? this.folder : above(this.folder))}`;
  }

  /** Reads, waits for a change, and repeats. */
  async follow(signal, link) {
    while (!signal.aborted) {
      const { prefix, open, query, maxItems } = this;
      const [level, revision] = await Promise.all([query ? find(prefix, query, maxItems) : levelOf(prefix, maxItems), open?.fetchPair()]);
      if (signal.aborted) return;
      // A lower revision means that the store was recreated, so the loaded history is invalid.
      if (level.revision < this.revision) open?.forget();
      Object.assign(this, { isPartial: false }, level);
      link.live(level, true);
      this.changed();
      if (revision) await open.loadHistory(revision, signal);
      const since = Math.min(level.revision, revision ?? level.revision) + 1;
      await nextChange(prefix, revision && open.key, since, signal);
      await sleep(query ? SEARCH_REFRESH_MS : REFRESH_MS);
    }
  }

  draw() {
    const { entries, prefix, query } = this;
    const none = prefix ? `No key begins with ${shown(prefix)}` : "There are no keys yet.";
    show(
      this.list,
      h(
        "nav.crumbs",
        { "aria-label": "Folders" },
        crumbs(prefix.slice(0, prefix.lastIndexOf("/") + 1)),
        account.writable.length > 0 && h("button", { "data-do": "new" }, "New key", unsavedMark({ folder: this.folder })),
      ),
      entries?.length === 0 && h("p.empty", query ? `No results for “${query}”.` : none),
      this.isPartial && h("p.warn", `Only the first ${number(SEARCHED_MAX)} keys were searched. Open a folder, or type a prefix.`),
      h(
        "ul.entries",
        entries?.map((entry) => this.entry(entry)),
      ),
      this.isMore && h("p", h("button.row.plain", { "data-do": "entries" }, "more")),
    );
    if (this.open) this.open.draw(this.detail, this.folder);
    else show(this.detail, h("p.empty", "Choose a key to see its value and its history."));
  }

  entry({ key, count, revision }) {
    // Omit the folder, which the breadcrumbs show.
    const name = breakable(shown(key.slice(this.prefix.lastIndexOf("/") + 1)) || shown(key));
    return h(
      "li",
      // Identify rows by raw bytes: different keys can have the same display text.
      { "data-key": `${count ? "in " : ""}${btoa(key)}` },
      count
        ? h("a.row.folder", { href: `#/keys/${toPath(key)}` }, h("span", name), h("small", plural(count, "key")))
        : h(
            "a.row",
            { href: `#/key/${toPath(key)}`, "aria-current": this.open?.key === key && "true" },
            h("span", name, unsavedMark({ key })),
            h("small", { title: "revision" }, number(revision)),
          ),
    );
  }
}

const unsavedMark = (place) => unsavedDraft(place) && [" ", h("small.warn", "unsaved")];

/** Returns the parent folder of a key or folder. */
const above = (bytes) => bytes.slice(0, bytes.lastIndexOf("/", bytes.length - 2) + 1);

const crumbs = (folder) => {
  const links = [h("a", { href: "#/keys/" }, "all keys")];
  const parts = folder.match(/[^/]*\//g) ?? [];
  let at = parts.slice(0, -CRUMBS_MAX).join("").length;
  if (at > 0) links.push(h("span", "…/"));
  for (const part of parts.slice(-CRUMBS_MAX)) {
    at += part.length;
    links.push(h("a", { href: `#/keys/${toPath(folder.slice(0, at))}` }, shown(part)));
  }
  return links;
};
