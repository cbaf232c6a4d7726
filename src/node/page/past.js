// A screen as it was. A node rebuilds the machine for it (past.rs). That takes a while, so only one question is open at a time.
import { byId, notify } from "./dom.js";
import { Purpose, abandon, connect, pack, varint } from "./wire.js";

const RETRY_MS = 2000;

export class Past {
  #view = byId("screen-past");
  #socket = null;
  #isBusy = false;
  #retry;
  /** `Question` in past.rs: the one that was asked, and the newest one. */
  #asked = null;
  #wanted = null;

  constructor(links, token) {
    Object.assign(this, { links, token });
  }

  /** Shows the screen of `seat` at this agreed time. */
  travel(seat, timeMs) {
    this.#wanted = pack(seat, varint(timeMs));
    this.#view.ariaBusy = true;
    if (!this.#socket) this.#connect();
    else if (!this.#isBusy) this.#ask();
  }

  close() {
    clearTimeout(this.#retry);
    abandon(this.#socket);
    this.#socket = null;
  }

  #connect() {
    this.close();
    if (!this.links.chosen) return;
    this.#isBusy = true;
    this.#socket = connect(this.links.chosen.url, this.token, Purpose.past, (socket) => {
      socket.onmessage = ({ data }) => this.#hear(data);
      this.#ask();
    });
    this.#socket.onclose = () => {
      this.close();
      if (this.#isBusy) this.#retry = setTimeout(() => this.#connect(), RETRY_MS);
    };
  }

  #ask() {
    this.#isBusy = true;
    this.#socket.send((this.#asked = this.#wanted));
  }

  async #hear(data) {
    const [socket, canvas] = [this.#socket, this.#view.firstChild];
    if (typeof data === "string") {
      const { failed, refused } = JSON.parse(data);
      notify(failed ?? refused);
      canvas.width = 0;
    } else {
      const picture = await createImageBitmap(new Blob([data], { type: "image/png" }));
      if (socket !== this.#socket) return;
      Object.assign(canvas, { width: picture.width, height: picture.height }).getContext("2d").drawImage(picture, 0, 0);
    }
    if (this.#asked !== this.#wanted) this.#ask();
    else this.#view.ariaBusy = this.#isBusy = false;
  }
}
