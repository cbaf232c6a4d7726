// The serial console, now and as it was.
import { Terminal } from "@xterm/xterm";
import { byId } from "./dom.js";
import { list, pack, utf8 } from "./wire.js";

/** `Act::Type` for port 0. */
const TYPED = { itemsMax: 1024, encode: (bytes) => [0, 0, list(bytes)] };
/** A serial line cannot tell the guest a size, and everybody must see the same. */
const [COLUMNS, ROWS] = [80, 24];
/** Output that is kept for time travel; a piece costs some bytes by itself. */
const KEPT_BYTES_MAX = 2 << 20;
/** A node that serves is never so many entries behind another. */
const BEHIND_MAX = 1000;
const cost = (bytes) => bytes.length + 64;

function openTerminal(view) {
  const terminal = new Terminal({
    cols: COLUMNS,
    rows: ROWS,
    scrollback: 5000,
    fontFamily: 'ui-monospace, "DejaVu Sans Mono", Menlo, Consolas, monospace',
    theme: { background: "#080a0e", foreground: "#d7dde8", cursor: "#45d49b", blue: "#5b96ec" },
  });
  // The guest's questions get no answer: every open page would give one, also to old questions. Nor may it show links.
  const { parser } = terminal;
  for (const prefix of [undefined, "?", ">"]) {
    for (const id of [{ final: "n" }, { final: "c" }, { intermediates: "$", final: "p" }]) {
      parser.registerCsiHandler({ prefix, ...id }, () => true);
    }
  }
  parser.registerDcsHandler({ intermediates: "$", final: "q" }, () => true);
  for (const number of [4, 8, 10, 11, 12]) parser.registerOscHandler(number, () => true);
  terminal.open(view);
  new ResizeObserver(() => {
    const size = Math.min((view.clientWidth - 16) / COLUMNS / 0.61, view.clientHeight / ROWS / 1.22, 22);
    if (size >= 4) terminal.options.fontSize = Math.floor(size);
  }).observe(view);
  return terminal;
}

export class Serial {
  #live = openTerminal(byId("serial"));
  #past = openTerminal(byId("serial-past"));
  /** The output of all entries up to this one is shown. */
  #seen = 0;
  #link = null;
  #kept = [];
  #keptBytes = 0;
  /** The time that is wanted in the past, and whether one is being drawn. */
  #wantedMs = null;
  #isDrawing = false;

  constructor(give) {
    this.#live.onData((text) => give(TYPED, utf8(text)));
  }

  focus() {
    this.#live.focus();
  }

  move(from, to) {
    from?.askForSerial(null);
    this.#link = to;
    to?.askForSerial(this.#seen);
  }

  /** A message of the node in use; see `frame` in console.rs. */
  hear({ serial, status, seen }) {
    if (this.#link?.hasStaleSerial) return;
    if (status?.state === "ready" && this.#seen > status.committed + BEHIND_MAX) {
      // The node before has lied, or the database has lost entries: begin again with what this node has.
      [this.#seen, this.#kept, this.#keptBytes] = [0, [], 0];
      this.#live.write("\x1bc");
      this.move(null, this.#link);
    } else if (status && seen > this.#seen && seen <= status.committed) this.#seen = seen;
    if (!serial) return;
    const header = new DataView(serial);
    const [index, timeMs] = [0, 8].map((at) => Number(header.getBigUint64(at, true)));
    if (index <= this.#seen || !Number.isSafeInteger(index)) return;
    if (header.getUint8(16) && this.#seen > 0) this.#show(timeMs, pack(utf8("\r\n[output may be missing]\r\n")));
    this.#seen = index;
    this.#show(timeMs, new Uint8Array(serial, 17));
  }

  #show(timeMs, bytes) {
    this.#live.write(bytes);
    this.#kept.push({ timeMs, bytes });
    this.#keptBytes += cost(bytes);
    while (this.#keptBytes > KEPT_BYTES_MAX) this.#keptBytes -= cost(this.#kept.shift().bytes);
  }

  /** Draws what the console showed at this agreed time. */
  travel(timeMs) {
    this.#wantedMs = timeMs;
    if (this.#isDrawing) return;
    this.#isDrawing = true;
    this.#past.write("\x1bc");
    for (const piece of this.#kept) if (piece.timeMs <= timeMs) this.#past.write(piece.bytes);
    this.#past.write("\0", () => {
      this.#isDrawing = false;
      if (this.#wantedMs !== timeMs) this.travel(this.#wantedMs);
    });
  }
}
