// Logs in, and joins the parts of the page.
import { drawCluster } from "./cluster.js";
import { byId, notify } from "./dom.js";
import { Graphs } from "./graphs.js";
import { Links } from "./links.js";
import { Orders } from "./orders.js";
import { Power } from "./power.js";
import { Recorded } from "./recorded.js";
import { Snapshots } from "./snapshots.js";
import { Stage } from "./stage.js";
import { readToken } from "./wire.js";

const DRAW_EVERY_MS = 250;
/** A login that takes longer gets a hint, and so does input that waits longer. */
const LOGIN_SLOW_MS = 5000;
const INPUT_SLOW_MS = 1000;

/** [name, URL] of every node. */
const nodes = document.querySelector("meta[name=nodes]").content.split(" ").map((node) => node.split("="));
/** The token outlives a reload, but not its tab. A file keeps none: all files may have one origin. */
const isFile = location.protocol === "file:";

function logOut(why) {
  sessionStorage.clear();
  sessionStorage.problem = why;
  location.reload();
}

/** Shows the console. Returns what draws it. */
function open(links, token, graphs) {
  const { terms } = links.chosen.welcome;
  const { rights = {} } = terms;
  const { machine } = links.chosen.report.status;
  [byId("login").hidden, byId("console").hidden] = [true, false];
  document.title = `${machine} · quorate`;
  byId("machine").textContent = machine;
  const until = new Date(terms.expires_s * 1000).toLocaleString("en-GB", { dateStyle: "medium", timeStyle: "short" });
  byId("visitor").textContent = `${terms.name}${terms.may_type || rights.power || rights.snapshots ? "" : " (view only)"} · until ${until}`;
  byId("logout").onclick = () => logOut("");

  const [orders, recorded] = [new Orders(links, token), new Recorded()];
  const give = (kind, items) => orders.give(kind, items);
  const stage = new Stage(links, token, terms.may_type ? give : () => {});
  const [power, snapshots] = [rights.power ? new Power(byId("power"), give) : null, rights.snapshots ? new Snapshots(give) : null];
  byId("graphs").hidden = byId("minutes").hidden = !rights.graphs;
  links.onmove = (before) => {
    orders.repeat();
    stage.move(before);
  };
  links.onmessage = (message) => {
    if (message.sessions) orders.confirm(message.sessions);
    if (message.declined) notify(`${links.chosen.name} refused your input: ${message.declined}.`);
    stage.hear(message);
  };
  links.onmove(null);
  return () => {
    orders.maintain();
    stage.maintain();
    drawCluster(links, rights);
    power?.draw(links.chosen, orders.delay > 0);
    snapshots?.draw(links.chosen);
    graphs.draw();
    const route = links.chosen?.worth ? `through ${links.chosen.name}` : "looking for a node";
    byId("route").textContent = orders.delay > INPUT_SLOW_MS ? `your input waits · ${route}` : route;
    recorded.draw(links);
  };
}

async function logIn(text) {
  const token = await readToken(text);
  if (!isFile) sessionStorage.token = text;
  byId("token").value = byId("problem").textContent = "";
  for (const control of byId("login").elements) control.disabled = true;
  const [links, startedAt] = [new Links(nodes, token), performance.now()];
  const isSlow = () => performance.now() - startedAt > LOGIN_SLOW_MS;
  const hint = `No node answers yet. Open one of these, and check its certificate: ${nodes.map(([, url]) => url).join(", ")}`;
  let draw = () => isSlow() && (byId("problem").textContent = hint);
  const graphs = new Graphs();
  links.onreport = (link) => graphs.hear(link.welcome, link.report.samples);
  links.onmove = () => (draw = open(links, token, graphs));
  links.maintain();
  const timer = setInterval(() => {
    links.maintain();
    draw();
    const refusing = links.all.filter((link) => link.refusal);
    if (!links.chosen && refusing.length >= (isSlow() ? 1 : nodes.length)) {
      clearInterval(timer);
      logOut(refusing[0].refusal);
    }
  }, DRAW_EVERY_MS);
}

const attempt = (text) => logIn(text).catch((error) => (byId("problem").textContent = error.message));
for (const logo of document.querySelectorAll(".logo")) logo.src = document.querySelector("link[rel=icon]").href;
byId("problem").textContent = sessionStorage.problem ?? "";
delete sessionStorage.problem;
byId("login").onsubmit = (event) => {
  event.preventDefault();
  attempt(byId("token").value);
};
byId("login").hidden = false;
byId("token").focus();
if (sessionStorage.token) attempt(sessionStorage.token);
