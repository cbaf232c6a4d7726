// The cluster at a glance: as the node in use sees it, and what each node says of its own links and database.
import { byId, element, update } from "./dom.js";
import { ago, bytes } from "./units.js";

const EVENTS_MAX = 50;
/** With less free disk space, the figure is marked. */
const FREE_BYTES_MIN = 1e9;
/** `NodeState` in admin/nodes.rs, where its name does not do. */
const STATES = {
  "catching-up": "catching up",
  "edge-unfit": "no uplink",
  draining: "drained",
  "lost-link": "lost (link)",
  "lost-database": "lost (database)",
  unknown: "not seen yet",
};

const words = (state) => STATES[state] ?? state;
const tone = (state) => (state === "ready" ? "good" : /lost|evicted|split/.test(state) ? "bad" : "warn");
const number = (value) => value.toLocaleString("en");
const rows = (facts) => facts.flatMap(([name, value, tone = ""]) => [element("dt", "", name), element("dd", tone, value)]);

export function addEvent(text, tone = "") {
  const time = element("time", "", new Date().toLocaleTimeString("en-GB"));
  byId("events").prepend(element("li", "", time, element("span", tone, text)));
  byId("events").children[EVENTS_MAX]?.remove();
}

function card({ node, state, role, lag_ms, digest }, link, isChosen, host) {
  const isLost = state.startsWith("lost");
  const vote = digest.verdict === "none" ? "no vote" : `${digest.verdict} at ${number(digest.index)}`;
  const facts = [
    ["Lag", isLost || lag_ms === null ? "–" : `${number(lag_ms)} ms`],
    ["Digest", vote, /differs|split/.test(digest.verdict) ? "bad" : ""],
  ];
  const free = host?.free_disk_bytes ?? null;
  facts.push(free === null ? ["Disk", "–"] : ["Disk", `${bytes(free)} free`, free < FREE_BYTES_MIN ? "bad" : ""]);
  if (link?.worth) {
    const { peers, store_available, state } = link.report.status;
    const up = peers.filter((peer) => peer.link_up).length;
    facts.push(["Links", `${up} of ${peers.length} up`, up < peers.length ? "warn" : ""]);
    facts.push(store_available && state !== "unconfirmed" ? ["Database", "answers"] : ["Database", "does not answer", "bad"]);
  } else if (link) {
    // A browser asks about a certificate only for a page, not for a WebSocket.
    const check = Object.assign(element("a", "", "check its certificate"), { href: link.url, target: "_blank" });
    facts.push(["Not reached", link.refusal ?? (isLost ? "trying again" : check), "warn"]);
  }
  const duty = isLost ? "" : (role ?? "");
  const title = element("h3", "", node, element("span", duty, duty), element("span", `pill ${tone(state)}`, words(state)));
  return element("section", isChosen ? "card chosen" : "card", title, element("dl", "", ...rows(facts)));
}

/** Each node knows only the backups that its host has made. */
function newestBackup(links) {
  const made = links.map((link) => [link.report?.status.backup?.age_ms, link.name]).filter(([age]) => Number.isFinite(age));
  const [age, host] = made.sort(([one], [other]) => one - other)[0] ?? [];
  return host ? ["Backup", `on ${host}, ${ago(age)}`] : ["Backup", "none known", "warn"];
}

export class Cluster {
  #before = null;

  draw({ all, chosen }, rights) {
    const health = (textContent, tone) => Object.assign(byId("health"), { textContent, className: `pill ${tone}` });
    for (const id of ["nodes", "facts"]) byId(id).style.opacity = chosen?.worth ? 1 : 0.4;
    if (!chosen?.worth) return health("no node answers", "bad");
    const { status } = chosen.report;
    const { nodes, checkpoint } = status;
    const ready = nodes.filter((node) => node.state === "ready").length;
    health(`${ready} of ${nodes.length} nodes ready`, ready === nodes.length ? "good" : ready > 0 ? "warn" : "bad");
    const linkTo = (name) => all.find((link) => link.name === name);
    const hostOf = (name) => status.hosts?.find((host) => host.node === name);
    update(byId("nodes"), nodes.map((node) => card(node, linkTo(node.node), node.node === chosen.name, hostOf(node.node))));
    const sequencer = nodes.find((node) => node.role === "sequencer" && node.state === "ready")?.node;
    const commitUs = linkTo(sequencer)?.report?.status.append_p50_us;
    const checkpointAge = Number.isFinite(checkpoint?.age_ms) ? `, ${ago(checkpoint.age_ms)}` : "";
    const facts = [
      status.has_crashed ? ["Guest", "crashed", "bad"] : ["Guest", /busy|idle/.test(status.activity) ? "running" : "off"],
      ["Log", `entry ${number(status.committed)}, term ${status.term}`],
      ["Commit", commitUs ? `${(commitUs / 1000).toFixed(1)} ms` : "–"],
      ["Checkpoint", checkpoint ? `entry ${number(checkpoint.index)}${checkpointAge}` : "none yet"],
    ];
    if (rights.ages) facts.push(newestBackup(all));
    const { tolerance } = status;
    if (tolerance) facts.push(["Protection", tolerance.summary, tolerance.spare_hosts > 0 ? "" : "bad"]);
    for (const { host, fitness, ailments } of status.health ?? []) {
      for (const { part, found } of ailments) facts.push([`The ${part} on ${host}`, found, fitness === "sick" ? "bad" : "warn"]);
    }
    for (const { member, state, fault } of status.store_members ?? []) {
      const works = /^(leader|follower)$/.test(state) && !fault;
      facts.push([`Store on ${member}`, fault ?? state.replace("-", " "), works ? "" : "bad"]);
    }
    update(byId("facts"), rows(facts));
    const before = this.#before ?? { nodes, sequencer };
    nodes.forEach(({ node, state }, at) => state !== before.nodes[at]?.state && addEvent(`${node}: ${words(state)}`, tone(state)));
    if (sequencer && sequencer !== before.sequencer) addEvent(`${sequencer} is the sequencer`);
    this.#before = { nodes, sequencer: sequencer ?? before.sequencer };
  }
}
