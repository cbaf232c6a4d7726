// Signs what the visitor does (log/order.rs), and keeps it until the log has it. After a move it sends the same orders again; the
// log counts each once (cluster_state/web_users.rs). An order is never signed anew, because then it could count twice.
import { byId, notify } from "./dom.js";
import { Wish } from "./links.js";
import { bytes32, list, varint } from "./wire.js";

/** The log forgets a session 110 s after its last order at the earliest. These two together must be shorter. */
const IDLE_MAX_MS = 40_000;
const WAIT_MAX_MS = 60_000;
/** If a node gets no order into the log for so long, the next one may try. */
const STUCK_MS = 3000;
/** Orders that wait for the log, and the time between two: well within what a node takes (socket.rs). */
const UNCONFIRMED_MAX = 40;
const EVERY_MS = 15;

export class Orders {
  /** What is not signed yet: {kind, items, at}. */
  #waiting = [];
  /** {count, bytes, at} */
  #unconfirmed = [];
  #session = null;
  #progressAt = 0;
  #isSigning = false;

  constructor(links, token) {
    Object.assign(this, { links, token });
  }

  /** For how many milliseconds the oldest input has waited for the log. */
  get delay() {
    const oldest = this.#unconfirmed[0] ?? this.#waiting[0];
    return oldest ? Date.now() - oldest.at : 0;
  }

  /** Up to `kind.itemsMax` items of one kind travel together; `kind.encode(items, session)` makes an `Act` of them. */
  give(kind, items) {
    this.#expire();
    for (const item of items) {
      byId("route").dataset.input = "pending";
      const last = this.#waiting.at(-1);
      if (last?.kind === kind && last.items.length < kind.itemsMax) last.items.push(item);
      else this.#waiting.push({ kind, items: [item], at: Date.now() });
    }
    this.#sign();
  }

  /** The node in use has reported how far the sessions are. */
  confirm(sessions) {
    const counted = new Map(sessions).get(this.#session?.number) ?? 0;
    while (this.#unconfirmed[0]?.count <= counted) {
      this.#unconfirmed.shift();
      this.#progressAt = Date.now();
    }
    if (this.#unconfirmed.length + this.#waiting.length === 0 && !this.#isSigning) byId("route").dataset.input = "confirmed";
    this.#sign();
  }

  repeat() {
    this.#expire();
    this.#progressAt = Date.now();
    for (const { bytes } of this.#unconfirmed) this.links.chosen?.send(bytes);
  }

  /** Call this often. */
  maintain() {
    this.#expire();
    const isStuck = () => this.#unconfirmed.length > 0 && Date.now() - this.#progressAt > STUCK_MS;
    if (isStuck()) this.links.tryNext();
    if (isStuck() && this.links.chosen?.worth === 2) this.repeat();
  }

  #expire() {
    if (this.delay <= WAIT_MAX_MS) return;
    [this.#waiting, this.#unconfirmed, this.#session] = [[], [], null];
    notify("No node confirmed your input for a minute. Some of it may be lost: check the line before you go on.");
  }

  async #sign() {
    if (this.#isSigning) return;
    this.#isSigning = true;
    try {
      // A node that is not ready may know only old anchors.
      while (this.#waiting.length > 0 && this.#unconfirmed.length < UNCONFIRMED_MAX && this.links.chosen?.worth === 2) {
        await this.#signNext(this.links.chosen.report.anchor);
        await new Promise((resolve) => setTimeout(resolve, EVERY_MS));
      }
    } finally {
      this.#isSigning = false;
    }
  }

  async #signNext({ index, chain }) {
    const anchor = [varint(index), bytes32(chain)];
    if (this.#unconfirmed.length === 0) {
      this.#progressAt = Date.now();
      if (Date.now() - this.#session?.usedAt > IDLE_MAX_MS) this.#session = null;
    }
    const session = (this.#session ??= { number: Number(crypto.getRandomValues(new BigUint64Array(1))[0] >> 11n), count: 0 });
    session.usedAt = Date.now();
    const { kind, items, at } = this.#waiting.shift();
    const order = [list(this.token.issuer), varint(session.number), varint(++session.count), anchor, kind.encode(items, session)];
    const bytes = [Wish.order, order, await this.token.sign("order", order), 0]; // the node adds the pass
    if (session !== this.#session) return;
    this.#unconfirmed.push({ count: session.count, bytes, at });
    this.links.chosen?.send(bytes);
  }
}
