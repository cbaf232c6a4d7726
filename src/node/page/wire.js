// The token, and connections to nodes. What the page sends is postcard, written as nested arrays of bytes.

/** What precedes the 32 bytes of an Ed25519 key in PKCS #8 (RFC 8410, section 7). */
const PKCS8 = [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];

/** `Purpose` in login.rs. */
export const Purpose = { console: 0, screen: 1, past: 2 };

export const pack = (...parts) => Uint8Array.from(parts.flat(Infinity));
export const utf8 = (text) => [...new TextEncoder().encode(text)];
export const list = (items) => [varint(items.length), items];

export function varint(number) {
  if (!Number.isSafeInteger(number) || number < 0) throw new RangeError(`${number} cannot be sent`);
  return number < 128 ? [number] : [(number % 128) + 128, ...varint(Math.floor(number / 128))];
}

/** A hash or a challenge of a node. If it could be longer, the node could make the page sign words of its own. */
export function bytes32(told) {
  if (!Array.isArray(told) || told.length !== 32 || !told.every(Number.isInteger)) throw new RangeError("not 32 bytes");
  return told;
}

/** See token.rs. The issuer comes from the pass, not from a node. */
export async function readToken(text) {
  const parts = text.trim().match(/^web1\.([\w-]{43})\.([\w-]{200,400})$/);
  if (!parts) throw new Error("This is not a token. Copy the whole line that begins with web1.");
  const decode = (part) => Array.from(atob(part.replaceAll("-", "+").replaceAll("_", "/")), (c) => c.charCodeAt(0));
  const [secret, pass] = parts.slice(1).map(decode);
  const key = await crypto.subtle.importKey("pkcs8", pack(PKCS8, secret), "Ed25519", false, ["sign"]).catch(() => {
    throw new Error("This browser cannot sign with Ed25519. Use a newer one.");
  });
  const sign = async (domain, ...message) => [
    ...new Uint8Array(await crypto.subtle.sign("Ed25519", key, pack(utf8(`quorate 1 ${domain}\0`), message))),
  ];
  return { pass, issuer: pass.slice(1, 1 + pass[0]), sign };
}

/** Opens a WebSocket to the node at `url` and logs in. Calls `begin` before the node's next message. */
export function connect(url, token, purpose, begin) {
  const socket = new WebSocket(`${url.replace("https", "wss")}/socket`);
  socket.binaryType = "arraybuffer";
  socket.onmessage = async ({ data }) => {
    socket.onmessage = null;
    const signature = await token.sign("login", bytes32(JSON.parse(data).challenge), utf8(url));
    if (socket.readyState !== WebSocket.OPEN) return;
    socket.send(pack(token.pass, signature, purpose));
    begin(socket);
  };
  return socket;
}

/** Closes `socket`, and hears no more of it. */
export function abandon(socket) {
  if (!socket) return;
  socket.onmessage = socket.onclose = null;
  socket.close();
}
