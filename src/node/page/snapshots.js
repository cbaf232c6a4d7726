// The guest's snapshots: the list, and the orders that change it.
import { ask, byId, element, notify, update } from "./dom.js";
import { bytes } from "./units.js";
import { list, utf8 } from "./wire.js";

/** @typedef {{name: string, created_ns: number, bytes: number, complete: boolean, boots: boolean, reverts: number}} SnapshotInfo */

/** `Act::Snapshot` in log/order.rs, and `SnapshotVerb`. */
const COMMAND = { itemsMax: 1, encode: (/** @type {[number, string][]} */ [[verb, name]]) => [6, verb, list(utf8(name))] };
const Verb = { create: 0, revert: 1, delete: 2 };
/** As in the log and the machine. */
const NAME = /^[\w.:-]{1,64}$/;
const SNAPSHOTS_MAX = 32;

/**
 * @param {SnapshotInfo} snapshot
 * @param {boolean} canRevert
 */
function row({ name, created_ns, bytes: size, complete, boots }, canRevert) {
  /** @type {(verb: string, label: string, disabled: boolean) => HTMLButtonElement} */
  const button = (verb, label, disabled) => Object.assign(element("button", "", label), { name: verb, value: name, disabled });
  const created = new Date(created_ns / 1e6).toLocaleString("en-GB", { dateStyle: "medium", timeStyle: "short" });
  const state = !complete ? " · being created" : boots ? " · disks only" : "";
  const about = element("div", "", element("b", "", name), element("small", "", created), element("small", "", bytes(size) + state));
  return element("li", "", about, button("revert", "Revert", !canRevert), button("delete", "Delete", false));
}

export class Snapshots {
  /** @type {SnapshotInfo[] | null} Null: no node has told them yet. */
  #all = null;

  /** @param {(kind: typeof COMMAND, items: [number, string][]) => void} give */
  constructor(give) {
    byId("snapshots").hidden = false;
    byId("new-snapshot").onsubmit = (/** @type {Event} */ event) => {
      event.preventDefault();
      const name = byId("snapshot-name").value.trim();
      const obstacle = this.#obstacle(name);
      if (obstacle) return notify(obstacle);
      byId("snapshot-name").value = "";
      give(COMMAND, [[Verb.create, name]]);
    };
    byId("snapshot-list").onclick = async (/** @type {{target: HTMLButtonElement}} */ { target: { name: verb, value: name } }) => {
      const loss = "It loses all that it has done since.";
      if (verb === "revert" && (await ask(`Revert the guest to ${name}? ${loss}`, "Revert"))) give(COMMAND, [[Verb.revert, name]]);
      if (verb === "delete" && (await ask(`Delete snapshot ${name}?`, "Delete"))) give(COMMAND, [[Verb.delete, name]]);
    };
  }

  /**
   * Why the machine would ignore an order to create this snapshot.
   * @param {string} name
   */
  #obstacle(name) {
    if (!NAME.test(name)) return "A snapshot's name has 1 to 64 letters, digits and characters of . _ : -";
    if (!this.#all) return "No node tells the snapshots now. Try again when one is ready.";
    if (this.#all.some((it) => it.name === name)) return `There is a snapshot ${name} already. Choose another name.`;
    if (this.#all.some((it) => !it.complete)) return "Another snapshot is still being created. Wait until it is complete.";
    return this.#all.length >= SNAPSHOTS_MAX && `The machine has ${SNAPSHOTS_MAX} snapshots, and can have no more. Delete one.`;
  }

  /** @param {{report: {snapshots?: SnapshotInfo[] | null} | null} | null} link */
  draw(link) {
    const all = link?.report?.snapshots;
    byId("snapshot-list").style.opacity = all ? 1 : 0.4;
    if (!all) return;
    this.#all = all;
    const canRevert = all.every((it) => it.complete);
    // A new snapshot comes last, where it moves no other one's buttons.
    update(byId("snapshot-list"), all.map((it) => row(it, canRevert)));
  }
}
