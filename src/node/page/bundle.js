// Runs in Node.js: puts script, style and the libraries' licences into index.html, and writes console.html.
import { createHash } from "node:crypto";
import { readFileSync, writeFileSync } from "node:fs";
import { buildSync } from "esbuild";

const LICENCES = [
  "@xterm/xterm/LICENSE",
  "@novnc/novnc/LICENSE.txt",
  "@novnc/novnc/docs/LICENSE.MPL-2.0",
  "@novnc/novnc/vendor/pako/LICENSE",
];

const read = (file) => readFileSync(file, "utf8");
const library = (file) => read(`../node_modules/${file}`);

// noVNC's table of keys has Linux's codes in its comments.
const keys = [...library("@novnc/novnc/core/input/xtscancodes.js").matchAll(/"(\w+)":.* linux:(\d+) /g)];
if (keys.length < 100) throw new Error("noVNC's table of keys has changed");
const define = { LINUX_KEYS: JSON.stringify(Object.fromEntries(keys.map(([, name, code]) => [name, Number(code)]))) };

const bundle = (file) => buildSync({ entryPoints: [file], bundle: true, minify: true, format: "esm", write: false, define });
const [script, style] = ["main.js", "style.css"].map((file) => bundle(file).outputFiles[0].text);
const versions = Object.entries(JSON.parse(read("package.json")).dependencies).map((pair) => pair.join("@"));
const notices = [`This page contains ${versions.join(" and ")}. Their sources are these npm packages.`];
notices.push(...LICENCES.map(library), library("@novnc/novnc/core/crypto/des.js").split("*/")[0]);
const parts = {
  SCRIPT: script,
  STYLE: style,
  HASH: createHash("sha256").update(script).digest("base64"),
  LICENCES: notices.join("\n\n").replaceAll("--", "=="),
};
writeFileSync("console.html", read("index.html").replace(/@([A-Z]+)@/g, (mark, name) => parts[name] ?? mark));
