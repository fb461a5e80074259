// The form for an unsaved change to a key: create, edit or delete.

import { account } from "./account.js";
import { bytesOf, shown } from "./bytes.js";
import { h } from "./dom.js";
import { call } from "./gateway.js";

let lastId = 0;

export class Draft {
  /** `pair` is the key when editing began, or null for a new key in `folder`. */
  constructor({ pair = null, folder = "", text = "", isDelete = false }) {
    lastId += 1;
    Object.assign(this, { id: lastId, pair, folder, text, isDelete, problem: null, isSaving: false });
  }

  /** Saves the form unless the key has changed since editing began. Returns the key, or null on failure. */
  async save({ key: name, value }) {
    const { pair, isDelete } = this;
    const bytes = pair?.key ?? this.named(name.value);
    const key = btoa(bytes);
    const compare = pair ? { target: "MOD", mod_revision: String(pair.revision) } : { target: "VERSION", version: "0" };
    const write = isDelete
      ? { request_delete_range: { key } }
      : // Editing the value keeps the key's lease.
        { request_put: { key, value: btoa(bytesOf(value.value)), ...(pair && { ignore_lease: true }) } };
    this.isSaving = true;
    try {
      const { succeeded } = await call("kv/txn", { compare: [{ key, result: "EQUAL", ...compare }], success: [write] });
      if (succeeded) return bytes;
      this.problem = pair ? "the key changed after you opened it: review the new value first" : "this key already exists";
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

  draw() {
    const { id, pair, folder, text, isDelete, problem, isSaving: readonly } = this;
    return h(
      "form.edit",
      { "data-key": `form ${id}` },
      !pair &&
        h(
          "label",
          "Key",
          h("input.mono", {
            name: "key",
            value: shown(folder),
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
      h(
        "p.buttons",
        h("button.main", { type: "submit" }, isDelete ? "Delete" : "Save"),
        h("button", { type: "button", "data-do": "leave" }, "Cancel"),
        account.name && h("small", `as ${account.name}`),
      ),
    );
  }
}
