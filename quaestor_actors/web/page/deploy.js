// The panel of the configuration, and the actions on deploys: the review of changed files, promotion and rollbacks.

import { askUser, buildActionButton, buildAnswerButton, buildRefusal, notify, sendChange } from "./actions.js";
import { buildDeployUrl } from "./address.js";
import { get } from "./api.js";
import { average, cluster, getUsage, mayOperate, selectMembers } from "./cluster.js";
import { buildDifference } from "./difference.js";
import { getElement, h, render } from "./dom.js";
import { buildToneIcon } from "./parts.js";
import { formatAge, formatNumber, formatPercent, getServerTime } from "./text.js";

/**
 * @typedef {import("./cluster.js").Change} Change
 * @typedef {{host: string, change: Change}} HostChange
 * @typedef {{action: string, subject: string, reason: string, step: number, effect: string, host?: string}} Action
 * @typedef {{actions: Action[], steps: {step: number, text: string, host?: string}[], digest: string,
 *   remarks?: string[]}} Plan
 */

/** The seconds that the API waits for each host, when it changes one after the other. */
const HOST_WAIT_S = 600;
const MAX_ACTIONS = 200;
const ROLLBACK_EFFECT = "Members change one after the other. The files stay as they are.";
/** @type {Record<string, import("./cluster.js").Tone>} */
export const TONES = { good: "ok", on_trial: "busy", canary: "busy", rolled_back: "warn", paused: "bad" };

/** @returns {HostChange[]} */
function listChanges() {
  return cluster.hosts.flatMap(({ name, change, is_current }) =>
    change && is_current ? [{ host: name, change }] : [],
  );
}

/** @param {HostChange} each */
function isUndecided({ change }) {
  return change.former !== null && ["on_trial", "canary", "paused"].includes(change.result);
}

/**
 * Return a host's deploy that is under way or paused, if it has one.
 * @param {string} [name] Without it, that of any host.
 */
export function findUndecidedChange(name) {
  return listChanges().find((each) => each.host === (name ?? each.host) && isUndecided(each));
}

export function showConfiguration() {
  const all = listChanges();
  const own = all.find(({ host }) => host === cluster.host);
  const deploys = all.filter(isUndecided);
  const history = h("a", { class: "link", href: buildDeployUrl(cluster.host) }, "History");
  getElement("configuration").hidden = !all.length;
  render(
    getElement("configuration"),
    h("div", { class: "head" }, h("h2", {}, deploys.length ? "Deploy" : "Configuration"), history),
    deploys.map(buildDeployCard),
    own && !deploys.length && buildInForceCard(own.change),
  );
}

/** Return the last change of each host that can roll back. */
function listRevertibleChanges() {
  return listChanges().filter(({ change }) => change.result === "good" && change.number > 1);
}

/**
 * Return a remark on a change, unless the panel of problems has it.
 * @param {string} text
 */
function buildRemark(text) {
  const isProblem = cluster.problems.some((each) => each.is_configuration && each.title.includes(text));
  return !isProblem && h("p", { class: "muted" }, text);
}

/** @param {Change} change The last change of this host. */
function buildInForceCard(change) {
  const isRolledBack = change.result === "rolled_back" || change.result === "aborted";
  const origin = `${change.how} by ${change.by}, ${formatAge(change.at)} ago`;
  const remark = change.differs || (isRolledBack ? `${change.number}: ${change.reason}` : origin);
  return h(
    "div",
    { key: "in force", class: "change" },
    h("p", { class: "title" }, `Configuration ${isRolledBack ? change.former : change.number} is in force`),
    buildRemark(remark),
    h(
      "p",
      { class: "buttons" },
      h("button", { type: "button", onclick: () => reviewChanges() }, "Review changes"),
      buildActionButton("Roll back", () => rollBack(), { isUsable: listRevertibleChanges().length > 0 }),
    ),
  );
}

/** @param {HostChange} each */
function buildDeployCard(each) {
  const { host, change } = each;
  const state =
    change.result === "paused" ? "has failed, and is paused" : change.canary ? "is a canary" : "is on trial";
  return h(
    "div",
    { key: host, class: "change" },
    h(
      "p",
      { class: "title" },
      buildToneIcon(TONES[change.result]),
      `Configuration ${change.number} ${state}${host && ` on ${host}`}`,
    ),
    buildRemark(
      change.result === "paused" ? change.reason : `${change.how} by ${change.by}, ${formatAge(change.at)} ago`,
    ),
    buildProgress(each),
    h(
      "p",
      { key: "link" },
      h("a", { class: "link", href: buildDeployUrl(host, change.number) }, "Steps and difference"),
    ),
    h("p", { key: "buttons", class: "buttons" }, buildDecisionButtons(each)),
  );
}

/**
 * Return how far a deploy has come, and how its members are doing.
 * @param {HostChange} each
 */
export function buildProgress(each) {
  const { host, change } = each;
  const leftS = change.settles_at ? Math.ceil((Date.parse(change.settles_at) - getServerTime()) / 1000) : 0;
  const progress = `${change.changed} of ${change.affected} members ${change.changed === 1 ? "has" : "have"} it`;
  const isElsewhere = mayPromote(change) && host !== cluster.host;
  return [
    change.step !== "" && h("p", { key: "step" }, change.step),
    h("span", { key: "bar", class: "bar busy", "--part": change.affected && change.changed / change.affected }),
    h("p", { key: "count" }, leftS > 0 ? `${progress}; the first must serve for ${leftS} s more` : progress),
    buildComparison(each),
    isElsewhere && h("p", { class: "muted" }, `To promote it, open the web page of ${host}.`),
  ];
}

/** @param {Change} change */
function mayPromote({ canary, result }) {
  return canary !== "" && result !== "paused";
}

/** @param {HostChange} each */
export function buildDecisionButtons(each) {
  const isHere = mayPromote(each.change) && each.host === cluster.host;
  return [
    isHere && buildActionButton("Promote", () => promote(each), { kind: "primary" }),
    buildActionButton(`Go back to ${each.change.former}`, () => revertDeploy(each)),
  ];
}

/**
 * Return a table that compares the members on the previous configuration with those on the new one.
 * @param {HostChange} each
 */
function buildComparison({ host, change }) {
  const sides = [false, true].map((isChanged) => {
    const members = selectMembers(
      (member) =>
        member.cluster_host === host && change.agents.includes(member.agent) && member.is_changed === isChanged,
    );
    const numbers = [
      `${members.filter(({ member }) => member.state === "serving").length} of ${members.length}`,
      formatNumber(members.filter(({ member }) => Date.parse(member.failed_at ?? "") > Date.parse(change.at)).length),
      formatNumber(average(members.map(({ name }) => getUsage(name)?.load)), 2),
      formatPercent(average(members.map(({ name }) => getUsage(name)?.error_rate))),
    ];
    return h(
      "tr",
      {},
      h("th", { scope: "row" }, isChanged ? `${change.number} (new)` : `${change.former}`),
      numbers.map((text) => h("td", { class: "number" }, text)),
    );
  });
  const headings = ["Configuration", "Serving", "Failed", "Load", "Errors"].map((title, index) =>
    h("th", { scope: "col", class: index > 0 && "number" }, title),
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
 * @param {Parameters<typeof sendChange>} request
 */
function sendIfUnchanged(known, ...request) {
  const numbers = new Map(
    listChanges().map(({ host, change }) => [host, `${change.number} ${isUndecided({ host, change })}`]),
  );
  if (known.every((each) => numbers.get(each.host) === `${each.change.number} ${isUndecided(each)}`))
    sendChange(...request);
  else notify(`${request[0]}: nothing was sent, because the configuration has changed meanwhile`, true);
}

/** @param {HostChange} each */
async function promote(each) {
  const title = `Promote configuration ${each.change.number}`;
  const difference = await Promise.all([get("history", { number: each.change.number }), get("history")]).then(
    ([document, { entries }]) => buildDifference(document, entries),
    (error) => h("p", { class: "empty" }, `The difference of the files is not known: ${error.message}`),
  );
  const body = [
    h("p", {}, "All other members get it, one after the other."),
    h("div", { class: "difference list scroll", tabindex: 0, role: "group", "aria-label": "Difference" }, difference),
  ];
  if (await askUser(`${title}?`, body, buildAnswerButton("Promote", "yes"))) {
    sendIfUnchanged([each], title, "promote", { number: each.change.number });
  }
}

/** @param {HostChange} each */
async function revertDeploy(each) {
  const { host, change } = each;
  const title = `Go back to configuration ${change.former}${host && ` on ${host}`}`;
  const effect = `Members that have configuration ${change.number} get the previous one. The files stay as they are.`;
  // `abort` affects only the host that serves this page.
  if (host !== cluster.host) await confirmRollback(title, effect, "Go back", { hosts: host });
  else if (await askUser(`${title}?`, h("p", {}, effect), buildAnswerButton("Go back", "yes"))) {
    sendIfUnchanged([each], title, "abort", { number: change.number });
  }
}

/**
 * Show the plan of a rollback, and send it.
 * @param {string} title
 * @param {string} effect
 * @param {string} command
 * @param {Record<string, string>} values
 * @param {string} refusal Why the API has refused the previous attempt.
 */
async function confirmRollback(title, effect, command, values, refusal = "") {
  const plan = await fetchOrNotify(title, "plan", { ...values, rollback: "true" });
  if (!plan) return;
  const body = [buildRefusal(refusal), h("p", {}, effect), ...buildPlan(plan)];
  if (!(await askUser(`${title}?`, body, buildAnswerButton(command, "yes")))) return;
  const request = { ...values, digest: plan.digest, wait: values.hosts ? HOST_WAIT_S : 0 };
  sendChange(title, "rollback", request, (reason) => confirmRollback(title, effect, command, values, reason));
}

function rollBack() {
  confirmRollback("Roll back", ROLLBACK_EFFECT, "Roll back", cluster.host ? { hosts: "all" } : {});
}

/**
 * Fetch a document, or show a notice with the error.
 * @param {string} title
 * @param {Parameters<typeof get>} request
 */
function fetchOrNotify(title, ...request) {
  return get(...request).catch((error) => notify(`${title}: ${error.message}`, true));
}

/**
 * Return the actions of a plan, its steps in their order, and its remarks.
 * @param {Plan} plan
 */
function buildPlan({ actions, steps, remarks = [] }) {
  const items = actions.slice(0, MAX_ACTIONS).map((each) => {
    const effect = [each.step > 0 && `step ${each.step}`, each.effect].filter(Boolean).join(": ");
    const subject = each.host ? `${each.subject}@${each.host}` : each.subject;
    return h("li", {}, h("b", {}, `${each.action} ${subject}`), ` ${each.reason}${effect && ` (${effect})`}`);
  });
  const footnotes = [
    ...(actions.length > MAX_ACTIONS ? [`and ${actions.length - MAX_ACTIONS} more`] : []),
    ...steps.map(({ step, text, host }) => `Step ${step}${host ? ` on ${host}` : ""}: ${text}`),
    ...remarks,
  ];
  return [
    actions.length > 0 && h("ul", { class: "list scroll", tabindex: 0 }, items),
    ...footnotes.map((each) => h("p", { class: "muted" }, each)),
  ];
}

/** @param {string} refusal Why the API has refused the previous attempt. */
export async function reviewChanges(refusal = "") {
  /** @type {Plan | undefined} */
  const plan = await fetchOrNotify("Review changes", "plan", cluster.host ? { hosts: "all" } : {});
  if (!plan) return;
  const mayApply = mayOperate() && plan.actions.length > 0;
  const answer = await askUser(
    "Changes in the configuration files",
    [
      buildRefusal(refusal),
      plan.actions.length === 0 && h("p", {}, "The files would change nothing."),
      ...buildPlan(plan),
      mayApply &&
        cluster.host &&
        h("p", { class: "muted" }, "Hosts change one after the other, while this web page is open."),
    ],
    mayApply && buildAnswerButton(cluster.host ? `Try a canary on ${cluster.host}` : "Try a canary", "canary", ""),
    mayApply && buildAnswerButton("Apply", "apply"),
  );
  // The page's own host is the first of all.
  const [ownDigest] = plan.digest.split(".");
  const where = cluster.host ? { hosts: ["all"], wait: HOST_WAIT_S } : {};
  if (answer?.get("answer") === "canary")
    sendChange("Try a canary", "apply", { canary: 1, digest: ownDigest }, reviewChanges);
  else if (answer) sendChange("Apply", "apply", { ...where, digest: plan.digest }, reviewChanges);
}

/**
 * Ask whether to restore a configuration of this host, and do it.
 * @param {number} number
 */
export function rollBackTo(number) {
  confirmRollback(`Roll back to configuration ${number}`, ROLLBACK_EFFECT, "Roll back", { number: `${number}` });
}
