// Latency and traffic over the last minutes. Only the sequencer of the moment measures commits, so the samples of all nodes are merged.
import { byId } from "./dom.js";
import { bytes, milliseconds } from "./units.js";

/** As the graphs' `viewBox`. */
const [SECONDS, HEIGHT] = [300, 100];
/** The newest seconds are left out, because not all nodes have told them yet. */
const UNSETTLED_S = 3;
const GRAPHS = [
  { id: "latency", keys: ["commit_us"], least: 1000, words: milliseconds },
  { id: "traffic", keys: ["bytes_in", "bytes_out"], least: 1000, words: (/** @type {number} */ value) => `${bytes(value)}/s` },
];

const nowS = () => Math.floor(performance.now() / 1000);

/**
 * The next of 1, 2, 5, 10, 20, ...
 * @param {number} value
 */
export function roundUp(value) {
  const unit = 10 ** Math.floor(Math.log10(value));
  return unit * ([1, 2, 5].find((step) => unit * step >= value) ?? 10);
}

export class Graphs {
  /** @type {Map<number, Record<string, number>>} By the page's clock: for each key, the greatest value that a node has told. */
  #seconds = new Map();
  /** For each connection, what turns the node's clock into the page's. */
  #offsets = new WeakMap();

  /**
   * @param {object} connection
   * @param {unknown} samples `Sample` in web/mod.rs. They come from any node, and may be false.
   */
  hear(connection, samples) {
    if (!Array.isArray(samples) || samples.length === 0) return;
    const newest = samples.at(-1)?.at_s;
    if (!(Math.abs(newest + this.#offsets.get(connection) - nowS()) < 10)) this.#offsets.set(connection, nowS() - newest);
    for (const sample of samples.slice(-SECONDS)) {
      const at = sample?.at_s + this.#offsets.get(connection);
      if (!Number.isSafeInteger(at) || Math.abs(at - nowS()) > SECONDS) continue;
      const merged = this.#seconds.get(at) ?? {};
      for (const key of GRAPHS.flatMap(({ keys }) => keys)) {
        if (Number.isSafeInteger(sample[key])) merged[key] = Math.max(merged[key] ?? 0, sample[key]);
      }
      this.#seconds.set(at, merged);
    }
  }

  draw() {
    const begin = nowS() - UNSETTLED_S - SECONDS;
    for (const at of this.#seconds.keys()) if (at < begin) this.#seconds.delete(at);
    const seconds = [...this.#seconds].filter(([at]) => at <= begin + SECONDS).sort(([one], [other]) => one - other);
    for (const { id, keys, least, words } of GRAPHS) {
      const top = roundUp(Math.max(least, ...seconds.flatMap(([, values]) => keys.map((key) => values[key] ?? 0))));
      byId(id).querySelector(".top").textContent = words(top);
      for (const key of keys) {
        const points = seconds.filter(([, values]) => key in values).map(([at, values]) => [at - begin, values[key]]);
        // A line ends where no node has measured.
        /** @type {(point: number[], at: number) => string} */
        const step = ([x, value], at) => `${x - points[at - 1]?.[0] <= 3 ? "L" : "M"}${x},${HEIGHT * (1 - value / top)}h0`;
        byId(id).querySelector(`path.${key}`).setAttribute("d", points.map(step).join(""));
        const [x, value] = points.at(-1) ?? [];
        byId(id).querySelector(`output.${key}`).value = x >= SECONDS - 5 ? words(value) : "–";
      }
    }
  }
}
