// The steps of every change to the cluster: a button, a dialog, the request, and a notice of the result.

import { ApiError, post } from "./api.js";
import { cluster, mayOperate } from "./cluster.js";
import { getElement, h, render } from "./dom.js";

const NOTICE_DURATION_MS = 6000;
const MAX_NOTICES = 3;

/** @type {{text: string, isError: boolean, key: number}[]} */
let notices = [];
let lastKey = 0;

/**
 * Return a button, or nothing if the token is only for reading.
 * An unusable button is not `disabled`, because it would lose the focus.
 * @param {string} label
 * @param {() => unknown} action
 * @param {{isUsable?: boolean, kind?: string}} options
 */
export function buildActionButton(label, action, { isUsable = true, kind } = {}) {
  const isDisabled = !isUsable || cluster.disconnectedSince !== null;
  const props = {
    key: label,
    type: "button",
    class: kind,
    "aria-disabled": isDisabled && "true",
    onclick: isDisabled ? null : action,
  };
  return mayOperate() && h("button", props, label);
}

/**
 * Return a button that closes a dialog with an answer.
 * @param {string} label
 * @param {string} answer
 */
export function buildAnswerButton(label, answer, kind = "primary") {
  return h("button", { name: "answer", value: answer, class: kind }, label);
}

/**
 * Ask in a dialog. Return the values of its fields, and the button's as `answer`; null if the user cancels.
 * @param {string} title
 * @param {import("./dom.js").Child} body
 * @param {import("./dom.js").Item[]} buttons
 * @returns {Promise<FormData | null>}
 */
export function askUser(title, body, ...buttons) {
  const dialog = /** @type {HTMLDialogElement} */ (getElement("question"));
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
 * Send a change, and show a notice of the result. The panels show its further progress.
 * @param {string} title The change in words: `Restart Worker/2`.
 * @param {string} path
 * @param {Record<string, unknown>} values
 * @param {(reason: string) => unknown} [askAgain] Called in place of a notice, if the confirmed plan has changed or
 *   a value is wrong.
 */
export async function sendChange(title, path, values, askAgain) {
  const waiting = addNotice(`${title}: waiting for the cluster…`, false);
  try {
    const { progress = "reached", remarks = [] } = await post(path, values).finally(() => dismissNotice(waiting));
    notify([`${title}: ${progress === "reached" ? "done" : "under way"}`, ...remarks].join("; "), remarks.length > 0);
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    const advice = error.status ? "" : "; look whether the cluster has got it before you try again";
    if ((error.isOutdated || error.status === 400) && askAgain) await askAgain(error.message);
    else notify(`${title}: ${error.message}${advice}`, true);
  }
}

/**
 * Ask whether to make a change, and send it.
 * @param {string} command
 * @param {string} subject
 * @param {string} effect
 * @param {string} path
 * @param {Record<string, unknown>} values
 * @param {string} [kind] That of the button that confirms.
 */
export async function confirmAndSend(command, subject, effect, path, values, kind) {
  if (await askUser(`${command} ${subject}?`, h("p", {}, effect), buildAnswerButton(command, "yes", kind))) {
    await sendChange(`${command} ${subject}`, path, values);
  }
}

/**
 * Show a notice. An error stays until the user closes it.
 * @param {string} text
 * @param {boolean} isError
 */
export function notify(text, isError) {
  const key = addNotice(text, isError);
  if (!isError) setTimeout(() => dismissNotice(key), NOTICE_DURATION_MS);
}

/**
 * Show a notice until it is dismissed, and return its key.
 * @param {string} text
 * @param {boolean} isError
 */
function addNotice(text, isError) {
  lastKey += 1;
  showNotices([...notices, { text, isError, key: lastKey }].slice(-MAX_NOTICES));
  return lastKey;
}

/**
 * Return the reason for which a dialog asks again.
 * @param {string} refusal
 */
export function buildRefusal(refusal) {
  return refusal !== "" && h("p", { role: "alert" }, h("b", {}, `${refusal[0].toUpperCase()}${refusal.slice(1)}.`));
}

/** @param {number} key */
function dismissNotice(key) {
  showNotices(notices.filter((each) => each.key !== key));
}

/** @param {typeof notices} current */
function showNotices(current) {
  notices = current;
  render(
    getElement("notices"),
    notices.map(({ text, isError, key }) =>
      h(
        "div",
        { key, class: isError ? "notice bad" : "notice" },
        h("p", {}, text),
        isError && h("button", { type: "button", onclick: () => dismissNotice(key) }, "Dismiss"),
      ),
    ),
  );
}
