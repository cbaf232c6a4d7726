// The page has a link to every node, and uses one. So a move needs no handshake, and a node that the browser cannot reach shows
// before it is needed. The other end is console.rs.
import { Purpose, abandon, connect, pack, varint } from "./wire.js";

/** `Request` in console.rs. */
export const Wish = { serial: 0, order: 1 };

/** A node reports four times a second. The page leaves one that is silent, and later connects again. */
const SILENT_MS = 1200;
const DEAD_MS = 10_000;
const RETRY_MS = 2000;

const isCount = (value) => Number.isSafeInteger(value) && value >= 0;

/** Whether the page can use what it takes from a node that is not in use, or keeps after it has left one. */
const isSound = ({ status, seen }) =>
  [status.committed, status.time_ms, status.append_p50_us, status.backup?.age_ms ?? 0, seen ?? 0].every(isCount) &&
  [status.nodes, status.peers].every((all) => Array.isArray(all) && all.every((one) => typeof one?.node === "string"));

class Link {
  /** The node's last report, while the link is up. */
  report = null;
  /** Why it did not let the visitor in. */
  refusal = null;
  #socket = null;
  #heardAt = -Infinity;
  /** Requests for serial output whose mark has not come yet. Nodes before 0.4.0 send none. */
  #unmarked = 0;

  constructor(name, url, token, tell) {
    Object.assign(this, { name, url, token, tell });
  }

  /** 2: it serves; 1: it can at least say what is wrong; 0: neither. */
  get worth() {
    if (!this.report || performance.now() - this.#heardAt > SILENT_MS) return 0;
    return this.report.status.state === "ready" ? 2 : 1;
  }

  send(...message) {
    if (this.report && this.#socket.readyState === WebSocket.OPEN) this.#socket.send(pack(message));
  }

  /** Asks for the serial output after this entry; null: for no more of it. */
  askForSerial(after) {
    if (this.report && this.welcome.marks_serial) this.#unmarked++;
    this.send(Wish.serial, after === null ? 0 : [1, varint(after)]);
  }

  /** Whether the output that comes now answers an earlier request. To follow it would skip what the last one has asked for. */
  get hasStaleSerial() {
    return this.#unmarked > 0;
  }

  maintain() {
    if (performance.now() - this.#heardAt < (this.#socket ? DEAD_MS : RETRY_MS)) return;
    this.#close();
    this.#socket = connect(this.url, this.token, Purpose.console, (socket) => (socket.onmessage = ({ data }) => this.#hear(data)));
    this.#socket.onclose = () => this.#close();
  }

  #close() {
    abandon(this.#socket);
    this.#socket = this.report = null;
    this.#unmarked = 0;
    this.#heardAt = performance.now();
    this.tell(this, {});
  }

  #hear(data) {
    const message = typeof data === "string" ? JSON.parse(data) : { serial: data };
    this.#heardAt = performance.now();
    if (message.status && !(this.welcome && isSound(message))) return this.#close();
    this.refusal = typeof message.refused === "string" ? message.refused : null;
    if (message.welcome) this.welcome = message.welcome;
    if (message.serial_mark) this.#unmarked--;
    if ("recorded" in message) this.recorded = message.recorded && { ...this.recorded, ...message.recorded };
    if (message.status) this.report = message;
    this.tell(this, message);
  }
}

export class Links {
  /** The link in use; null: there is none. */
  chosen = null;
  /** Called with the link that was in use before. */
  onmove = () => {};
  /** Called with each message of the link in use. */
  onmessage = () => {};
  /** Called with each link that has a new report. */
  onreport = () => {};
  #startedAt = performance.now();

  constructor(nodes, token) {
    const tell = (link, message) => {
      if (message.status) this.onreport(link);
      this.#choose();
      if (link === this.chosen) this.onmessage(message);
    };
    this.all = nodes.map(([name, url]) => new Link(name, url, token, tell));
  }

  /** Call this often. */
  maintain() {
    this.all.forEach((link) => link.maintain());
    this.#choose();
  }

  /** Moves to the next node that serves, if there is one. */
  tryNext() {
    const at = this.all.indexOf(this.chosen);
    const next = [...this.all.slice(at + 1), ...this.all].find((link) => link.worth === 2);
    if (next && next !== this.chosen) this.#move(next);
  }

  #choose() {
    // The node whose address the visitor typed has a head start.
    const home = this.all.find((link) => link.url === location.origin);
    if (!this.chosen && home && !home.report && performance.now() - this.#startedAt < RETRY_MS) return;
    const up = [this.chosen, home, ...this.all].filter((link) => link?.report);
    const best = up.reduce((best, link) => (link.worth > best.worth ? link : best), up[0] ?? null);
    if (best !== this.chosen) this.#move(best);
  }

  #move(to) {
    const before = this.chosen;
    this.chosen = to;
    this.onmove(before);
  }
}
