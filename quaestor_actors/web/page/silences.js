// Silences: the dialog that stops the alerts of an agent or a host for a time, and the list of those in force.

import { askUser, buildActionButton, buildAnswerButton, buildRefusal, sendChange } from "./actions.js";
import { cluster, isTokenLimited, qualifyAgent } from "./cluster.js";
import { h } from "./dom.js";
import { buildToneIcon } from "./parts.js";
import { formatTime } from "./text.js";

/** @typedef {import("./cluster.js").Silence} Silence */

const MAX_COMMENT_LENGTH = 200;

/**
 * Return the silences that cover an agent on a host, or without an agent the whole host.
 * @param {string} agent
 * @param {string} host
 */
export function findSilences(agent, host) {
  return cluster.silences.filter((each) => ["", agent].includes(each.agent) && ["", host].includes(each.host));
}

/**
 * Return until when the alerts of an agent are silenced, or "" if they are not.
 * @param {string} agent
 * @param {string} host
 */
export function describeSilences(agent, host) {
  return findSilences(agent, host)
    .map((each) => `silenced ${describeSilence(each)}`)
    .join("; ");
}

/** @param {Silence} silence */
function describeSilence({ until, by, comment }) {
  return `until ${formatTime(until)} by ${by}${comment && `: ${comment}`}`;
}

/** @param {string} agent Empty for a whole host. */
function mayChange(agent) {
  return agent !== "" || !isTokenLimited();
}

/** @param {Silence} silence */
export function buildSilence(silence) {
  const select = silence.target;
  const title = silence.agent ? select : silence.host ? `Host ${silence.host}` : "The whole cluster";
  const end = () => sendChange(`End the silence of ${select}`, "unsilence", { select });
  return h(
    "li",
    { key: `silence ${select}`, class: "problem" },
    buildToneIcon("idle"),
    h(
      "div",
      {},
      h("p", {}, h("b", {}, title), ` is silenced ${describeSilence(silence)}`),
      h("p", { class: "links" }, mayChange(silence.agent) && buildActionButton("End the silence", end)),
    ),
  );
}

/**
 * Return the button that silences an agent, or without an agent a host.
 * @param {string} agent
 * @param {string} host
 */
export function buildSilenceButton(agent, host, label = "Silence") {
  return mayChange(agent) && buildActionButton(label, () => askForSilence(agent, host), { kind: "silence" });
}

/**
 * @param {string} agent
 * @param {string} host
 * @param {FormData} [before] The answer that the API has refused.
 */
async function askForSilence(agent, host, before, refusal = "") {
  const title = `Silence ${agent || `host ${host}`}`;
  const duration = { name: "duration", value: before?.get("duration") ?? "1h", required: true, list: "durations" };
  const comment = {
    name: "comment",
    value: before?.get("comment"),
    maxlength: MAX_COMMENT_LENGTH,
    autocomplete: "off",
  };
  const here = { type: "checkbox", name: "here", checked: before?.has("here") };
  const body = [
    buildRefusal(refusal),
    h("label", {}, "For", h("input", duration)),
    h("label", {}, "Comment", h("input", comment)),
    agent && host && h("label", { class: "choice" }, h("input", here), `Only on ${host}`),
    h("p", {}, "No new alert is sent meanwhile. A failure that lasts longer is reported when the silence ends."),
  ];
  const answer = await askUser(title, body, buildAnswerButton("Silence", "yes"));
  if (!answer) return;
  const select = qualifyAgent(agent, !agent || answer.has("here") ? host : "");
  const values = { select, duration: answer.get("duration"), comment: answer.get("comment") };
  await sendChange(title, "silence", values, (reason) => askForSilence(agent, host, answer, reason));
}
