// The configuration: a deploy while it happens, the next one, and the ways back.

import { actionButton, answerButton, ask, notify, send } from "./actions.js";
import { get } from "./api.js";
import { cluster, mayOperate, mean, membersWhere, usageOf } from "./cluster.js";
import { byId, h, render } from "./dom.js";
import { mark } from "./parts.js";
import { age, clockTime, decimal, now, percent, words } from "./text.js";

/**
 * @typedef {import("./cluster.js").Change} Change
 * @typedef {{host: string, change: Change}} HostChange
 * @typedef {{action: string, subject: string, reason: string, step: number, effect: string, host?: string}} Action
 * @typedef {{actions: Action[], steps: {step: number, text: string, host?: string}[], digest: string,
 *   remarks?: string[]}} Plan
 */

/** How long the API follows each host, when it changes one after the other. */
const HOST_WAIT_S = 600;
const MOST_ACTIONS = 200;
const ROLLBACK = "Members change one after the other. The files stay as they are.";
/** @type {Record<string, import("./cluster.js").Tone>} */
const TONES = { good: "ok", on_trial: "busy", canary: "busy", rolled_back: "warn", paused: "bad" };

/** @returns {HostChange[]} */
function changes() {
  return cluster.hosts.flatMap(({ name, change, is_current }) =>
    change && is_current ? [{ host: name, change }] : [],
  );
}

/** @param {HostChange} each */
function isUndecided({ change }) {
  return change.former !== null && ["on_trial", "canary", "paused"].includes(change.result);
}

export function showConfiguration() {
  const all = changes();
  const own = all.find(({ host }) => host === cluster.host);
  const deploys = all.filter(isUndecided);
  const history = h("button", { key: "history", type: "button", class: "quiet", onclick: showHistory }, "History");
  byId("configuration").hidden = !all.length;
  render(
    byId("configuration"),
    h("div", { class: "head" }, h("h2", {}, deploys.length ? "Deploy" : "Configuration"), history),
    deploys.map(deploy),
    own && !deploys.length && inForce(own.change),
  );
}

/** Return the hosts that can roll back. */
function revertible() {
  return changes().filter(({ change }) => change.result === "good" && change.number > 1);
}

/** @param {Change} change That of this host. */
function inForce(change) {
  const isTakenBack = change.result === "rolled_back" || change.result === "aborted";
  const origin = `${change.how} by ${change.by}, ${age(change.at)} ago`;
  return h(
    "div",
    { key: "in force", class: "change" },
    h("p", { class: "title" }, `Configuration ${isTakenBack ? change.former : change.number} is in force`),
    h("p", { class: "muted reason" }, change.differs || (isTakenBack ? `${change.number}: ${change.reason}` : origin)),
    h(
      "p",
      { class: "buttons" },
      h("button", { type: "button", onclick: () => review() }, "Review changes"),
      actionButton("Roll back", () => rollBack(), { isUsable: revertible().length > 0 }),
    ),
  );
}

/** @param {HostChange} each */
function deploy(each) {
  const { host, change } = each;
  const isOwn = host === cluster.host;
  const state =
    change.result === "paused" ? "has failed, and is paused" : change.canary ? "is a canary" : "is on trial";
  const leftS = change.settles_at ? Math.ceil((Date.parse(change.settles_at) - now()) / 1000) : 0;
  const progress = `${change.changed} of ${change.affected} members ${change.changed === 1 ? "has" : "have"} it`;
  const mayPromote = change.canary !== "" && change.result !== "paused";
  return h(
    "div",
    { key: host, class: "change" },
    h(
      "p",
      { class: "title" },
      mark(TONES[change.result]),
      `Configuration ${change.number} ${state}${host && ` on ${host}`}`,
    ),
    h(
      "p",
      { class: "muted reason" },
      change.result === "paused" ? change.reason : `${change.how} by ${change.by}, ${age(change.at)} ago`,
    ),
    change.step !== "" && h("p", { key: "step" }, change.step),
    h("span", { class: "bar busy", part: change.affected && change.changed / change.affected }),
    h("p", {}, leftS > 0 ? `${progress}; the first must serve for ${leftS} s more` : progress),
    comparison(each),
    mayPromote && !isOwn && h("p", { class: "muted" }, `To promote it, open the web page of ${host}.`),
    h(
      "p",
      { key: "buttons", class: "buttons" },
      mayPromote && isOwn && actionButton("Promote", () => promote(each), { kind: "primary" }),
      actionButton(`Go back to ${change.former}`, () => goBack(each)),
    ),
  );
}

/**
 * Return the members with the former configuration beside those with the new one.
 * @param {HostChange} each
 */
function comparison({ host, change }) {
  const sides = [false, true].map((isChanged) => {
    const members = membersWhere(
      (member) =>
        member.cluster_host === host && change.agents.includes(member.agent) && member.is_changed === isChanged,
    );
    const numbers = [
      `${members.filter(({ member }) => member.state === "serving").length} of ${members.length}`,
      decimal(members.filter(({ member }) => Date.parse(member.failed_at ?? "") > Date.parse(change.at)).length),
      decimal(mean(members.map(({ name }) => usageOf(name)?.load)), 2),
      percent(mean(members.map(({ name }) => usageOf(name)?.error_rate))),
    ];
    return h(
      "tr",
      {},
      h("th", { scope: "row" }, isChanged ? `${change.number} (new)` : `${change.former}`),
      numbers.map((text) => h("td", { class: "number" }, text)),
    );
  });
  const headings = ["Configuration", "Serving", "Failed", "Load", "Errors"].map((title, place) =>
    h("th", { scope: "col", class: place > 0 && "number" }, title),
  );
  return h(
    "table",
    { "aria-label": "Members by configuration" },
    h("thead", {}, h("tr", {}, headings)),
    h("tbody", {}, sides),
  );
}

/**
 * Send a change, unless another configuration has come while the user was asked.
 * @param {HostChange[]} known
 * @param {Parameters<typeof send>} request
 */
function sendIfUnchanged(known, ...request) {
  const numbers = new Map(
    changes().map(({ host, change }) => [host, `${change.number} ${isUndecided({ host, change })}`]),
  );
  if (known.every((each) => numbers.get(each.host) === `${each.change.number} ${isUndecided(each)}`)) send(...request);
  else notify(`${request[0]}: nothing was sent, because the configuration has changed meanwhile`, true);
}

/** @param {HostChange} each */
async function promote(each) {
  const title = `Promote configuration ${each.change.number}`;
  const effect = h("p", {}, "All other members get it, one after the other.");
  if (await ask(`${title}?`, effect, answerButton("Promote", "yes"))) {
    sendIfUnchanged([each], title, "promote", { number: each.change.number });
  }
}

/** @param {HostChange} each */
async function goBack(each) {
  const { host, change } = each;
  const title = `Go back to configuration ${change.former}${host && ` on ${host}`}`;
  const effect = `Members that have configuration ${change.number} get the previous one. The files stay as they are.`;
  // `abort` is about the asked host alone.
  if (host !== cluster.host) await confirmRollback(title, effect, "Go back", { hosts: host });
  else if (await ask(`${title}?`, h("p", {}, effect), answerButton("Go back", "yes"))) {
    sendIfUnchanged([each], title, "abort", { number: change.number });
  }
}

/**
 * Show the plan of one host's rollback, and send it.
 * @param {string} title
 * @param {string} effect
 * @param {string} verb
 * @param {Record<string, string>} values
 * @param {string} refusal Why the last answer has not counted.
 */
async function confirmRollback(title, effect, verb, values, refusal = "") {
  const plan = await read(title, "plan", { ...values, rollback: "true" });
  if (!plan) return;
  const body = [showRefusal(refusal), h("p", {}, effect), ...showPlan(plan)];
  if (!(await ask(`${title}?`, body, answerButton(verb, "yes")))) return;
  const request = { ...values, digest: plan.digest, wait: values.hosts ? HOST_WAIT_S : 0 };
  send(title, "rollback", request, (reason) => confirmRollback(title, effect, verb, values, reason));
}

/** @param {string} refusal Why the last answer has not counted. */
async function rollBack(refusal = "") {
  // Only the history of a host knows the good configuration before the present one.
  const history = await read("Roll back", "history");
  if (!history) return;
  const former = history.entries.find((/** @type {any} */ each) => each.in_force)?.former;
  const planned = await Promise.all(
    revertible().map(async ({ host, change }) => {
      /** @type {Plan | undefined} */
      const plan = await read("Roll back", "plan", { rollback: "true", ...(host ? { hosts: host } : {}) });
      return plan ? [{ host, change, plan }] : [];
    }),
  );
  const offered = planned.flat();
  if (!offered.length) return;
  const choices = offered.flatMap(({ host, change, plan }) => {
    const step = `from configuration ${change.number} to ${(host === cluster.host && former) || "the last good one before it"}`;
    const box = h("input", { type: "checkbox", name: "hosts", value: host, checked: true });
    return [
      host ? h("label", { class: "choice" }, box, `${host}: ${step}`) : h("p", {}, `The cluster goes ${step}.`),
      ...showPlan(plan),
    ];
  });
  const body = [showRefusal(refusal), ...choices, h("p", {}, ROLLBACK)];
  const answer = await ask("Roll back?", body, answerButton("Roll back", "yes"));
  const chosen = offered.filter(({ host }) => answer && (!host || answer.getAll("hosts").includes(host)));
  if (!chosen.length) return;
  const digest = chosen.map(({ plan }) => plan.digest).join(".");
  const where = cluster.host ? { hosts: chosen.map(({ host }) => host), wait: HOST_WAIT_S } : {};
  send("Roll back", "rollback", { ...where, digest }, rollBack);
}

/**
 * Return a document, or show why there is none.
 * @param {string} title
 * @param {Parameters<typeof get>} request
 */
function read(title, ...request) {
  return get(...request).catch((error) => notify(`${title}: ${error.message}`, true));
}

/**
 * Return the actions of a plan, its steps in their order, and its remarks.
 * @param {Plan} plan
 */
function showPlan({ actions, steps, remarks = [] }) {
  const items = actions.slice(0, MOST_ACTIONS).map((each) => {
    const effect = [each.step > 0 && `step ${each.step}`, each.effect].filter(Boolean).join(": ");
    const subject = each.host ? `${each.subject}@${each.host}` : each.subject;
    return h("li", {}, h("b", {}, `${each.action} ${subject}`), ` ${each.reason}${effect && ` (${effect})`}`);
  });
  const notes = [
    ...(actions.length > MOST_ACTIONS ? [`and ${actions.length - MOST_ACTIONS} more`] : []),
    ...steps.map(({ step, text, host }) => `Step ${step}${host ? ` on ${host}` : ""}: ${text}`),
    ...remarks,
  ];
  return [
    actions.length > 0 && h("ul", { class: "list scroll", tabindex: 0 }, items),
    ...notes.map((each) => h("p", { class: "muted" }, each)),
  ];
}

/** @param {string} refusal */
function showRefusal(refusal) {
  return refusal !== "" && h("p", { role: "alert" }, h("b", {}, `${refusal[0].toUpperCase()}${refusal.slice(1)}.`));
}

/** @param {string} refusal Why the last answer has not counted. */
async function review(refusal = "") {
  /** @type {Plan | undefined} */
  const plan = await read("Review changes", "plan", cluster.host ? { hosts: "all" } : {});
  if (!plan) return;
  const mayApply = mayOperate() && plan.actions.length > 0;
  const answer = await ask(
    "Changes in the configuration files",
    [
      showRefusal(refusal),
      plan.actions.length === 0 && h("p", {}, "The files would change nothing."),
      ...showPlan(plan),
      mayApply &&
        cluster.host &&
        h("p", { class: "muted" }, "Hosts change one after the other, while this web page is open."),
    ],
    mayApply && answerButton(cluster.host ? `Try a canary on ${cluster.host}` : "Try a canary", "canary", ""),
    mayApply && answerButton("Apply", "apply"),
  );
  // The page's own host is the first of all.
  const [ownDigest] = plan.digest.split(".");
  const where = cluster.host ? { hosts: ["all"], wait: HOST_WAIT_S } : {};
  if (answer?.get("answer") === "canary") send("Try a canary", "apply", { canary: 1, digest: ownDigest }, review);
  else if (answer) send("Apply", "apply", { ...where, digest: plan.digest }, review);
}

/**
 * @param {string} step
 * @param {number} place
 */
function numbered(step, place) {
  return `${place + 1}. ${step}`;
}

async function showHistory() {
  const history = await read("History", "history");
  if (!history) return;
  const items = history.entries
    .reverse()
    .map((/** @type {any} */ each) =>
      h(
        "li",
        { class: "problem" },
        mark(TONES[each.result] ?? "idle"),
        h(
          "div",
          {},
          h(
            "p",
            { class: "line" },
            h("b", {}, `${each.number}: ${each.in_force && each.result === "good" ? "in force" : words(each.result)}`),
            mayOperate() &&
              each.result === "good" &&
              !each.in_force &&
              answerButton(`Roll back to ${each.number}`, each.number, ""),
          ),
          h("p", { class: "muted" }, `${clockTime(each.at)}, ${each.how} by ${each.by}`),
          h("p", { class: "reason" }, each.reason || each.actions.join("; ")),
          each.steps.length > 0 && h("p", { class: "muted" }, `Steps: ${each.steps.map(numbered).join("; ")}`),
        ),
      ),
    );
  const title = cluster.host ? `Configurations of ${cluster.host}` : "Configurations";
  const number = (await ask(title, h("ul", { class: "list scroll", tabindex: 0 }, items)))?.get("answer");
  if (number) confirmRollback(`Roll back to configuration ${number}`, ROLLBACK, "Roll back", { number: `${number}` });
}
