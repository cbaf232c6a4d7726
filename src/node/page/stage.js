// What the visitor looks at: the serial console or a screen, now or in the past.
import { byId, element } from "./dom.js";
import { Past } from "./past.js";
import { Screen } from "./screen.js";
import { Serial } from "./serial.js";

export class Stage {
  /** Null: the serial console. */
  #seat = null;
  /** Agreed times: of the machine, and of the slider's right end and knob while the visitor is in the past. */
  #nowMs = 0;
  #endMs = null;
  #thenMs = 0;
  #pastMs;

  constructor(links, token, give) {
    this.links = links;
    [this.serial, this.screen, this.past] = [new Serial(give), new Screen(links, token, give), new Past(links, token)];
    const { seats, past_s } = links.chosen.welcome;
    this.#pastMs = past_s * 1000;
    const choices = [...Array(seats).keys(), null];
    this.tabs = choices.map((seat) => {
      const button = element("button", "", seat === null ? "Serial console" : seats === 1 ? "Screen" : `Seat ${seat}`);
      button.onclick = () => this.#choose(seat);
      byId("tabs").append(button);
      return { seat, button };
    });
    byId("travel").hidden = past_s === 0;
    byId("slider").oninput = () => this.#show();
    byId("live").onclick = () => {
      byId("slider").value = 0;
      this.#choose(this.#seat);
    };
    this.#choose(choices[0]);
  }

  /** The page uses another node than `before`. */
  move(before) {
    this.screen.connect();
    this.past.close();
    this.serial.move(before, this.links.chosen);
    this.#show();
  }

  /** A message of the node in use. */
  hear(message) {
    this.serial.hear(message);
    if (!message.status) return;
    this.#nowMs = message.status.time_ms;
    if (this.#endMs !== null) return;
    const { past_s, began_ms } = this.links.chosen.welcome;
    byId("slider").min = -Math.max(0, Math.min(past_s, Math.floor((this.#nowMs - began_ms) / 1000)));
  }

  /** Call this four times a second. */
  maintain() {
    this.screen.maintain();
    const seconds = Math.round((this.#endMs === null ? -byId("slider").min * 1000 : this.#nowMs - this.#thenMs) / 1000);
    const span = seconds < 60 ? `${seconds} s` : `${Math.floor(seconds / 60)} min ${seconds % 60} s`;
    const isRebuilding = this.#seat !== null && byId("screen-past").ariaBusy === "true";
    byId("moment").value = this.#endMs === null ? `up to ${span} back` : `${isRebuilding ? "rebuilding: " : ""}${span} ago`;
  }

  #choose(chosen) {
    this.#seat = chosen;
    for (const { seat, button } of this.tabs) button.ariaPressed = seat === chosen;
    this.#show();
    (chosen === null ? this.serial : byId("screen")).focus();
  }

  #show() {
    const isPast = byId("slider").value < 0;
    this.#endMs = isPast ? (this.#endMs ?? this.#nowMs) : null;
    // The oldest moment that a node shows moves on, also while the question travels.
    this.#thenMs = Math.round(Math.max(this.#endMs + byId("slider").value * 1000, this.#nowMs - this.#pastMs * 0.98));
    const shown = `${this.#seat === null ? "serial" : "screen"}${isPast ? "-past" : ""}`;
    for (const view of document.querySelectorAll(".view")) view.hidden = view.id !== shown;
    document.querySelector("main").classList.toggle("past", isPast);
    this.screen.show(isPast ? null : this.#seat);
    if (shown === "serial-past") this.serial.travel(this.#thenMs);
    if (shown === "screen-past") this.past.travel(this.#seat, this.#thenMs);
    else this.past.close();
  }
}
