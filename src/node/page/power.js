// The guest's power buttons.
import { ask, element } from "./dom.js";

/** `Act::Press` and `Button` in log/order.rs. */
const PRESS = { itemsMax: 1, encode: (/** @type {number[]} */ [button]) => [1, button] };
const Button = { reset: 0, power: 1, off: 3 };

const LOSS = "It loses what it has not written to its disks.";
const CHOICES = [
  { label: "Start", button: Button.reset, whileOff: true },
  { label: "Shut down", button: Button.power, question: "Ask the guest to shut down?" },
  { label: "Reset", button: Button.reset, question: `Reset the guest? ${LOSS}` },
  { label: "Force off", button: Button.off, question: `Cut the guest's power? ${LOSS}` },
];

export class Power {
  /**
   * @param {HTMLElement} parent
   * @param {(kind: typeof PRESS, items: number[]) => void} give
   */
  constructor(parent, give) {
    this.controls = CHOICES.map(({ label, button, question, whileOff = false }) => {
      /** @type {HTMLButtonElement} */
      const control = element("button", "", label);
      control.onclick = async () => (!question || (await ask(question, label))) && give(PRESS, [button]);
      return { control, whileOff };
    });
    parent.append(...this.controls.map(({ control }) => control));
  }

  /**
   * @param {{worth: number, report: {status: {activity: string}} | null} | null} link
   * @param {boolean} isBusy An order waits for the log. A second Start would reset the guest.
   */
  draw(link, isBusy) {
    const isOff = link?.report?.status.activity === "stopped";
    for (const { control, whileOff } of this.controls) {
      control.disabled = whileOff !== isOff || link?.worth !== 2 || (whileOff && isBusy);
    }
  }
}
