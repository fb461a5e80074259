// The form for an unsaved change to a key: create, edit or delete. What the user has typed is kept until Save or Cancel.

import { account } from "./account.js";
import { bytesOf, shown } from "./bytes.js";
import { h } from "./dom.js";
import { call } from "./gateway.js";

let lastId = 0;

/** The drafts with a changed value, by `placeOf`. They outlast their views. */
const unsaved = new Map();

const placeOf = ({ key = "", folder = "" }) => (key ? `key ${key}` : `new ${folder}`);

/** The unsaved draft of a `key`, or that of a new key in a `folder`. */
export const unsavedDraft = (place) => unsaved.get(placeOf(place)) ?? null;

/** Forgets what another user must not see. */
export const discardDrafts = () => unsaved.clear();

addEventListener("beforeunload", (event) => unsaved.size > 0 && event.preventDefault());

export class Draft {
  /** `pair` is the key when editing began, or null for a new key in `folder`. */
  constructor({ pair = null, folder = "", text = "", isDelete = false }) {
    lastId += 1;
    Object.assign(this, { id: lastId, key: pair?.key, pair, folder, name: shown(folder), original: text, text, isDelete });
    Object.assign(this, { problem: null, hasConflict: false, isSaving: false });
  }

  get isUnsaved() {
    return unsavedDraft(this) === this;
  }

  /** Takes what the user has typed into the form. */
  note({ key: name, value }) {
    Object.assign(this, { name: name?.value, text: value.value });
    if (this.text === this.original) this.discard();
    else unsaved.set(placeOf(this), this);
  }

  discard() {
    if (this.isUnsaved) unsaved.delete(placeOf(this));
  }

  /**
   * Saves the form unless the key has changed since editing began. After a conflict, the form shows `current`, which it may then
   * replace. Returns the key, or null on failure.
   */
  async save({ key: name, value }, current) {
    if (this.hasConflict) this.pair = current;
    const { pair, isDelete } = this;
    const bytes = this.key ?? this.named(name.value);
    const key = btoa(bytes);
    const compare = pair ? { target: "MOD", mod_revision: String(pair.revision) } : { target: "VERSION", version: "0" };
    const write = isDelete
      ? { request_delete_range: { key } }
      : // Editing the value keeps the key's lease.
        { request_put: { key, value: btoa(bytesOf(value.value)), ...(pair && { ignore_lease: true }) } };
    this.isSaving = true;
    try {
      const { succeeded } = await call("kv/txn", { compare: [{ key, result: "EQUAL", ...compare }], success: [write] });
      if (succeeded) {
        this.discard();
        return bytes;
      }
      this.hasConflict = Boolean(this.key);
      this.problem = this.key ? "the key changed after you opened it: review the new value first" : "this key already exists";
    } catch (error) {
      this.problem = error.needsLogin ? "not saved because your session expired: save again" : error.message;
    } finally {
      this.isSaving = false;
    }
    return null;
  }

  /** Converts the entered name to a key. Uses the folder's raw bytes, because a binary name is displayed escaped. */
  named(name) {
    const start = shown(this.folder);
    return name.startsWith(start) ? this.folder + bytesOf(name.slice(start.length)) : bytesOf(name);
  }

  /** `current` is the drawn value of the key. */
  draw(current) {
    const { id, key, name, text, isDelete, problem, hasConflict, isSaving: readonly } = this;
    const action = isDelete ? "Delete" : hasConflict ? "Overwrite" : "Save";
    return h(
      "form.edit",
      { "data-key": `form ${id}` },
      !key &&
        h(
          "label",
          "Key",
          h("input.mono", {
            name: "key",
            value: name,
            required: true,
            readonly,
            autocomplete: "off",
            spellcheck: "false",
          }),
        ),
      isDelete
        ? h("p", "Delete this key?")
        : h("label", "Value", h("textarea.mono", { name: "value", rows: 12, spellcheck: "false", readonly }, text)),
      problem && h("p.error", { role: "alert" }, problem),
      hasConflict && current,
      h(
        "p.buttons",
        h("button.main", { type: "submit" }, action),
        h("button", { type: "button", "data-do": "leave" }, "Cancel"),
        account.name && h("small", `as ${account.name}`),
      ),
    );
  }
}
