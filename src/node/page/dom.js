// What comes from a node or the guest only ever becomes text, never markup.

/** @type {(id: string) => any} */
export const byId = (id) => document.getElementById(id);

export function element(tag, className, ...children) {
  const made = Object.assign(document.createElement(tag), { className });
  made.append(...children);
  return made;
}

/** Gives `parent` these children, and keeps those that have not changed: somebody may be about to click one. */
export function update(parent, children) {
  while (parent.childNodes.length > children.length) parent.lastChild.remove();
  children.forEach((child, at) => {
    const old = parent.childNodes[at];
    if (!old) parent.append(child);
    else if (old.cloneNode().isEqualNode(child.cloneNode())) {
      if (old.nodeType === Node.ELEMENT_NODE) update(old, [...child.childNodes]);
    } else old.replaceWith(child);
  });
}

/** Whether the visitor answers `question` with the button `yes`. */
export function ask(question, yes) {
  const dialog = byId("ask");
  byId("question").textContent = question;
  byId("yes").textContent = yes;
  dialog.showModal();
  return new Promise((resolve) => {
    for (const id of ["yes", "no"]) {
      byId(id).onclick = () => {
        resolve(id === "yes");
        dialog.close();
      };
    }
    // The event of the question before may come after this one has opened.
    dialog.onclose = () => dialog.open || resolve(false);
  });
}

/** Shows `text` over the console until it is clicked. */
export function notify(text) {
  Object.assign(byId("notice"), { textContent: text, hidden: false, onclick: () => (byId("notice").hidden = true) });
}
