// Everything that changes the cluster goes this way: a button, a question, the request, and a notice of the result.

import { ApiError, post } from "./api.js";
import { cluster, mayOperate } from "./cluster.js";
import { byId, h, render } from "./dom.js";

const NOTICE_MS = 6000;
const MOST_NOTICES = 3;

/** @type {{text: string, isError: boolean, key: number}[]} */
let notices = [];
let lastKey = 0;

/**
 * Return a button, or nothing if the token is only for reading.
 * An unusable one is not `disabled`, because it would lose the focus.
 * @param {string} label
 * @param {() => unknown} act
 * @param {{isUsable?: boolean, kind?: string}} options
 */
export function actionButton(label, act, { isUsable = true, kind } = {}) {
  const isOff = !isUsable || cluster.awaySince !== null;
  const props = {
    key: label,
    type: "button",
    class: kind,
    "aria-disabled": isOff && "true",
    onclick: isOff ? null : act,
  };
  return mayOperate() && h("button", props, label);
}

/**
 * Return a button that ends a question with an answer.
 * @param {string} label
 * @param {string} answer
 */
export function answerButton(label, answer, kind = "primary") {
  return h("button", { name: "answer", value: answer, class: kind }, label);
}

/**
 * Ask in a dialog. Return the values of its fields, with the button's as `answer`; null: the user has cancelled.
 * @param {string} title
 * @param {import("./dom.js").Child} body
 * @param {import("./dom.js").Item[]} buttons
 * @returns {Promise<FormData | null>}
 */
export function ask(title, body, ...buttons) {
  const dialog = /** @type {HTMLDialogElement} */ (byId("question"));
  return new Promise((resolve) => {
    /** @type {FormData | null} */
    let answer = null;
    /** @param {SubmitEvent} event */
    const onsubmit = (event) => {
      answer = new FormData(/** @type {HTMLFormElement} */ (event.target), event.submitter);
    };
    const cancel = h(
      "button",
      { type: "button", onclick: () => dialog.close() },
      buttons.some(Boolean) ? "Cancel" : "Close",
    );
    dialog.replaceChildren();
    render(
      dialog,
      h(
        "form",
        { method: "dialog", onsubmit },
        h("h2", { id: "question-title" }, title),
        h("div", { class: "body" }, body),
        h("div", { class: "buttons" }, cancel, buttons),
      ),
    );
    dialog.addEventListener("close", () => resolve(answer), { once: true });
    dialog.showModal();
  });
}

/**
 * Send a change, and say what became of it. The panels show how it goes on.
 * @param {string} title The change, for people: `Restart Worker/2`.
 * @param {string} path
 * @param {Record<string, unknown>} values
 * @param {(reason: string) => unknown} [askAgain] Called in place of a notice, if the confirmed plan has changed.
 */
export async function send(title, path, values, askAgain) {
  try {
    const { progress, remarks = [] } = await post(path, values);
    notify([`${title}: ${progress === "reached" ? "done" : "under way"}`, ...remarks].join("; "), remarks.length > 0);
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    const doubt = error.status ? "" : "; look whether the cluster has got it before you try again";
    if (error.isOutdated && askAgain) await askAgain(error.message);
    else notify(`${title}: ${error.message}${doubt}`, true);
  }
}

/**
 * Ask whether to make a change, and send it.
 * @param {string} verb
 * @param {string} subject
 * @param {string} effect
 * @param {string} path
 * @param {Record<string, unknown>} values
 */
export async function confirmAndSend(verb, subject, effect, path, values) {
  if (await ask(`${verb} ${subject}?`, h("p", {}, effect), answerButton(verb, "yes"))) {
    await send(`${verb} ${subject}`, path, values);
  }
}

/**
 * Show a notice. An error stays until the user closes it.
 * @param {string} text
 * @param {boolean} isError
 */
export function notify(text, isError) {
  lastKey += 1;
  const key = lastKey;
  showNotices([...notices, { text, isError, key }].slice(-MOST_NOTICES));
  if (!isError) setTimeout(() => dismiss(key), NOTICE_MS);
}

/** @param {number} key */
function dismiss(key) {
  showNotices(notices.filter((each) => each.key !== key));
}

/** @param {typeof notices} present */
function showNotices(present) {
  notices = present;
  render(
    byId("notices"),
    notices.map(({ text, isError, key }) =>
      h(
        "div",
        { key, class: isError ? "notice bad" : "notice" },
        h("p", {}, text),
        isError && h("button", { type: "button", onclick: () => dismiss(key) }, "Dismiss"),
      ),
    ),
  );
}
