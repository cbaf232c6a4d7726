// The screen of one seat. noVNC only shows it. Keys and pointer become orders, like serial input, so that they are signed and
// outlive the connection to a node.
import RFB from "@novnc/novnc";
import { byId, element } from "./dom.js";
import { Purpose, connect, list, varint } from "./wire.js";

/** `Act::Seat`, and the variants of `SeatEvent`. */
const ACT = 4;
const key = (code, isDown) => [0, code, Number(isDown), 0];
/** Presses a key with this visitor's Shift, whatever others hold. */
const strike = (code, hasShift) => [0, code, 1, 1, Number(hasShift)];
const pointer = (x, y, buttons) => [1, varint(x), varint(y), buttons];
const LEAVE = [2];
const [WHEEL_UP, WHEEL_DOWN] = [8, 16];

const MODIFIER = /^(Shift|Control|Alt|Meta)/;
const RETRY_MS = 2000;

export class Screen {
  #view = byId("screen");
  /** noVNC's picture, and below it the last one of the node before: it stays until the next node has sent one. */
  #canvas = null;
  #still = this.#view.firstChild;
  #seat = null;
  #kind = null;
  #socket = null;
  #connectedAt = 0;
  /** What the visitor holds down: names of keys, and RFB's mask of buttons. */
  #keys = new Set();
  #buttons = 0;

  constructor(links, token, give) {
    Object.assign(this, { links, token, give });
    const view = this.#view;
    view.onkeydown = view.onkeyup = (event) => this.#key(event);
    view.onpointerdown = view.onpointerup = view.onpointermove = view.onwheel = (event) => this.#point(event);
    view.onblur = view.onpointercancel = () => this.#letGo();
    view.oncontextmenu = () => false;
  }

  /** Shows this seat, or none. */
  show(seat) {
    if (seat === this.#seat) return;
    this.#letGo();
    this.#seat = seat;
    // An item has up to four events, and an input 64.
    this.#kind = { itemsMax: 16, encode: (items, session) => [ACT, seat, varint(session.number), list(items.flat())] };
    this.#canvas = null;
    this.#still.width = 0;
    this.connect();
  }

  /** Gets the picture from the node in use. */
  connect() {
    if (this.#measure()) this.#still.getContext("2d").drawImage(this.#canvas, 0, 0);
    const frame = element("div", "frame");
    this.#view.lastChild.replaceWith(frame);
    this.#socket?.close();
    this.#socket = null;
    if (this.#seat === null || !this.links.chosen) return;
    this.#connectedAt = performance.now();
    this.#socket = connect(this.links.chosen.url, this.token, [Purpose.screen, this.#seat], (socket) => {
      Object.assign(new RFB(frame, socket), { viewOnly: true, scaleViewport: true, focusOnClick: false, background: "none" });
      this.#canvas = frame.querySelector("canvas");
    });
  }

  /** Call this four times a second: the machine releases what a silent person holds. */
  maintain() {
    this.#measure();
    if (this.#keys.size > 0 || this.#buttons) this.#send();
    if (this.#socket?.readyState === WebSocket.CLOSED && performance.now() - this.#connectedAt > RETRY_MS) this.connect();
  }

  /** Gives the still picture the size of the live one, if there is one. */
  #measure() {
    const { width, height } = this.#canvas ?? {};
    if (!width || !height) return false;
    if (width !== this.#still.width || height !== this.#still.height) Object.assign(this.#still, { width, height });
    return true;
  }

  #send(...events) {
    if (this.#seat !== null) this.give(this.#kind, [events]);
  }

  #letGo() {
    if (this.#keys.size > 0 || this.#buttons) this.#send(LEAVE);
    this.#keys.clear();
    this.#buttons = 0;
  }

  #key(event) {
    const code = LINUX_KEYS[event.code];
    if (!(code < 256)) return;
    event.preventDefault();
    if (event.type === "keyup") {
      if (this.#keys.delete(event.code)) this.#send(key(code, false));
      // On macOS, keys that are released under this one have no event.
      if (event.key === "Meta") this.#letGo();
      return;
    }
    // The machine may have released the modifiers while the page looked for a node.
    const modifiers = [...this.#keys].filter((name) => MODIFIER.test(name) && name !== event.code).slice(-3);
    this.#keys.add(event.code);
    this.#send(...modifiers.map((name) => key(LINUX_KEYS[name], true)), strike(code, event.shiftKey));
  }

  #point(event) {
    if (event.type === "pointerdown") {
      this.#view.focus();
      this.#view.setPointerCapture(event.pointerId);
    }
    if (document.activeElement !== this.#view) return;
    event.preventDefault();
    this.#measure();
    const { width, height } = this.#still;
    if (!width) return;
    const box = this.#view.getBoundingClientRect();
    const scale = Math.min(box.width / width, box.height / height);
    const pixel = (fromMiddle, pixels) => Math.max(0, Math.min(pixels - 1, Math.floor(pixels / 2 + fromMiddle / scale)));
    const x = pixel(event.clientX - box.left - box.width / 2, width);
    const y = pixel(event.clientY - box.top - box.height / 2, height);
    // Browsers count left, right, middle; RFB counts left, middle, right.
    this.#buttons = (event.buttons & 1) | ((event.buttons & 2) << 1) | ((event.buttons & 4) >> 1);
    const wheel = event.deltaY ? [pointer(x, y, this.#buttons | (event.deltaY < 0 ? WHEEL_UP : WHEEL_DOWN))] : [];
    this.#send(...wheel, pointer(x, y, this.#buttons));
  }
}
