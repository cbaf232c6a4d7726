// What the hosts' recorders have: the history, the guest's graphs, and other machines. The other end is recorded.rs.
import { byId, element, update } from "./dom.js";
import { roundUp } from "./graphs.js";
import { bytes } from "./units.js";
import { verdict } from "./verdict.js";

/**
 * @typedef {{at_ms: number, severity: string, is_end: boolean, text: string}} Line
 * @typedef {{machine: string, spare_hosts: number | null, summary: string, url: string | null}} Neighbour
 * @typedef {{now_ms: number, events?: Line[], graphs?: Record<string, number[]>[], neighbours: Neighbour[]}} Parts
 * @typedef {{recorded?: Parts | null, worth: number}} Link
 */

/** As the graphs' `viewBox`. */
const [WIDTH, HEIGHT] = [300, 100];
/** `SCALES` in graphs.rs. */
const SCALES = [
  { name: "Hour", length: 3600e3, step: 15e3 },
  { name: "Day", length: 86_400e3, step: 300e3 },
  { name: "Week", length: 604_800e3, step: 3600e3 },
];
/** Of a point; `Usage` in graphs.rs. */
const COLUMNS = ["passed", "busy", "read", "written", "received", "sent"];
const rate = (/** @type {number} */ value) => `${bytes(Math.round(value))}/s`;
const GRAPHS = [
  { id: "processor", keys: ["busy"], least: 1e5, words: (/** @type {number} */ us) => `${Math.round(us / 1e4)} %` },
  { id: "disk", keys: ["read", "written"], least: 1000, words: rate },
  { id: "network", keys: ["received", "sent"], least: 1000, words: rate },
];

/**
 * What a node says may be false.
 * @template T
 * @param {T[] | undefined} all
 */
const listed = (all) => (Array.isArray(all) ? all.filter(Boolean).slice(-500) : []);

/** @param {Line[]} lines */
function history(lines) {
  let day = "";
  return lines.reverse().flatMap(({ at_ms, severity, is_end, text }) => {
    const [at, before] = [new Date(at_ms), day];
    day = at.toLocaleDateString("en-GB", { dateStyle: "full" });
    const tone = is_end ? "good" : ({ critical: "bad", warning: "warn" }[severity] ?? "");
    const line = element("li", "", element("time", "", at.toLocaleTimeString("en-GB")), element("span", tone, text));
    return day === before ? [line] : [element("li", "day", day), line];
  });
}

/** @param {Neighbour} neighbour */
function card({ machine, spare_hosts, summary, url }) {
  const [words, tone] = verdict(spare_hosts);
  const name = `${url}`.startsWith("https://") ? Object.assign(element("a", "", machine), { href: url, target: "_blank" }) : machine;
  return element("section", "card", element("h3", "", name, element("span", `pill ${tone}`, words)), element("small", "", summary));
}

export class Recorded {
  #scale = 0;
  /** @type {unknown[]} What the page shows. */
  #drawn = [];

  constructor() {
    const button = (/** @type {{name: string}} */ { name }, /** @type {number} */ at) =>
      Object.assign(element("button", "", name), { onclick: () => (this.#scale = at) });
    byId("scales").append(...SCALES.map(button));
  }

  /** @param {{all: Link[], chosen: Link | null}} links */
  draw({ all, chosen }) {
    const live = [chosen, ...all].flatMap((link) => (link?.worth && link.recorded ? [link.recorded] : []));
    const inputs = [this.#scale, chosen?.recorded, live.length, ...live];
    if (inputs.every((it, at) => it === this.#drawn[at])) return;
    this.#drawn = inputs;
    if (live.length === 0) {
      if (chosen?.recorded === null) update(byId("events"), [element("li", "warn", "No recorder answers: see quorate check.")]);
      return;
    }
    update(byId("events"), history(listed(live[0].events)));
    const others = live.flatMap((it) => listed(it.neighbours));
    const named = new Map(others.reverse().sort((one, other) => Number(!other.url) - Number(!one.url)).map((it) => [it.machine, it]));
    byId("others").hidden = named.size === 0;
    update(byId("machines"), [...named].sort().map(([, it]) => card(it)));
    [...byId("scales").children].forEach((button, at) => button.setAttribute("aria-pressed", at === this.#scale));
    this.#graphs(live);
  }

  /**
   * A host has no points of the time in which it was off, so those of all are merged.
   * @param {Parts[]} all
   */
  #graphs(all) {
    const [{ name, length, step }, now] = [SCALES[this.#scale], all[0].now_ms];
    const told = all.flatMap((it) => listed(Object.entries(it.graphs?.[this.#scale] ?? {})));
    const sound = told.filter(([at, sums]) => +at > now - length && +at <= now && COLUMNS.every((_, at) => sums?.[at] >= Number(at === 0)));
    const points = [...new Map(sound.sort(([one, first], [other, second]) => +one - +other || first[0] - second[0]))];
    for (const { id, keys, least, words } of GRAPHS) {
      const lines = keys.map((key) => points.map(([at, sums]) => [+at, (sums[COLUMNS.indexOf(key)] / sums[0]) * 1e6]));
      const top = roundUp(Math.max(least, ...lines.flat().map(([, value]) => value)));
      byId(id).querySelector(".top").textContent = words(top);
      byId(id).querySelector(".span").textContent = `last ${name.toLowerCase()}`;
      lines.forEach((line, at) => {
        const steps = line.map(([time, value], at) =>
          `${time - line[at - 1]?.[0] <= step ? "L" : "M"}${WIDTH * (1 - (now - time) / length)},${HEIGHT * (1 - value / top)}h0`);
        byId(id).querySelector(`path.${keys[at]}`).setAttribute("d", steps.join(""));
        const [time, value] = line.at(-1) ?? [];
        byId(id).querySelector(`output.${keys[at]}`).value = time > now - 3 * step ? words(value) : "–";
      });
    }
  }
}
