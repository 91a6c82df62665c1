// The view of the deploys: the configurations of a host, and one of them with its steps and the difference of its files.

import { buildActionButton } from "./actions.js";
import { buildDeployUrl, buildUrl, getAddress } from "./address.js";
import { cluster, isTokenLimited, qualifyAgent } from "./cluster.js";
import {
  buildDecisionButtons,
  buildProgress,
  findUndecidedChange,
  reviewChanges,
  rollBackTo,
  TONES,
} from "./deploy.js";
import { buildDifference } from "./difference.js";
import { getElement, h, render } from "./dom.js";
import { FetchedDocument } from "./fetched.js";
import { buildFactList, buildMemberLink, buildToneIcon, highlightCommands } from "./parts.js";
import { formatDuration, formatIsoTime, formatNumber, formatState, formatTime } from "./text.js";

/**
 * @typedef {{number: number, at: string, by: string, how: string, in_force: boolean, result: string, reason: string,
 *   judged_at: string | null, former: number | null, canary: string | null, actions: string[], steps: string[],
 *   files: string[], links: Record<string, string>}} Entry
 */

const MAX_ACTIONS = 200;
/** The time after a verdict for which the output and the events still belong to a deploy. */
const AFTER_VERDICT_MS = 5000;

const [history, difference] = [new FetchedDocument(), new FetchedDocument()];

export function showDeploys() {
  getElement("review").hidden = isTokenLimited();
  const address = getAddress();
  const host = address.get("host") ?? cluster.host;
  const change = cluster.hosts.find(({ name }) => name === host)?.change;
  history.refresh("history", { host }, JSON.stringify([change?.number, change?.result, change?.canary]));
  /** @type {Entry[]} */
  const entries = history.document?.entries ?? [];
  const number = address.get("number");
  const entry = number ? entries.find((each) => String(each.number) === number) : entries.at(-1);
  render(
    getElement("deploy-hosts"),
    cluster.hosts.length > 1 && cluster.hosts.map(({ name }) => buildHostLink(name, host)),
  );
  render(
    getElement("history"),
    h(
      "ul",
      {},
      entries.toReversed().map((each) => buildItem(host, each, each === entry)),
    ),
  );
  const warnings = cluster.problems.filter(
    (each) => each.is_configuration && each.cluster_host === host && entry === entries.at(-1),
  );
  render(
    getElement("deploy-remarks"),
    // The entry itself says why it has failed.
    warnings
      .filter(({ title }) => !(entry?.reason && title.includes(entry.reason)))
      .map(({ title }) => h("p", {}, highlightCommands(title))),
    [history.error, ...(history.document?.remarks ?? [])].filter(Boolean).map((each) => h("p", {}, each)),
  );
  const missing = history.document && (number ? `The history has no configuration ${number}.` : "There is no history.");
  render(getElement("deploy"), entry ? buildEntry(host, entry) : h("p", { class: "empty alone" }, missing));
  getElement("difference-panel").hidden = !entry?.former;
  if (!entry?.former) return;
  difference.refresh("history", { host, number: entry.number });
  render(getElement("difference-title"), `Difference to configuration ${entry.former}`);
  render(
    getElement("difference"),
    difference.document
      ? buildDifference(difference.document, entries)
      : h("p", { class: "empty" }, difference.error || "Reading…"),
  );
}

/**
 * @param {string} name
 * @param {string} chosen
 */
function buildHostLink(name, chosen) {
  const tone = findUndecidedChange(name) && buildToneIcon("busy");
  return h("a", { key: name, href: buildDeployUrl(name), "aria-current": name === chosen && "true" }, tone, name);
}

/** @param {Entry} entry */
function formatResult({ in_force, result }) {
  return in_force && result === "good" ? "in force" : formatState(result);
}

/** @param {Entry} entry */
function buildResultIcon({ in_force, result }) {
  return buildToneIcon(result === "good" && !in_force ? "idle" : (TONES[result] ?? "idle"));
}

/**
 * @param {string} host
 * @param {Entry} entry
 * @param {boolean} isChosen
 */
function buildItem(host, entry, isChosen) {
  return h(
    "li",
    { key: entry.number },
    h(
      "a",
      { class: "item", href: buildDeployUrl(host, entry.number), "aria-current": isChosen && "true" },
      buildResultIcon(entry),
      h("b", {}, `${entry.number}: ${formatResult(entry)}`),
      h("span", { class: "muted" }, `${formatTime(entry.at)}, ${entry.how} by ${entry.by}`),
    ),
  );
}

/**
 * @param {string} host
 * @param {Entry} entry
 */
function buildEntry(host, entry) {
  const found = findUndecidedChange(host);
  const undecided = found?.change.number === entry.number && found;
  // A canary has a time of its verdict, too, but continues.
  const endedAt = undecided ? null : entry.judged_at;
  const tookS = (Date.parse(endedAt ?? "") - Date.parse(entry.at)) / 1000;
  const mayRestore = entry.result === "good" && !entry.in_force && host === cluster.host;
  const currentStep = undecided ? Number(undecided.change.step.match(/^step (\d+) /)?.[1]) : 0;
  const steps = entry.steps.map((text, index) =>
    h("li", { class: index + 1 < currentStep && "muted", "aria-current": index + 1 === currentStep && "step" }, text),
  );
  const more = entry.actions.length - MAX_ACTIONS;
  const actions = [...entry.actions.slice(0, MAX_ACTIONS), ...(more > 0 ? [`and ${formatNumber(more)} more`] : [])];
  return [
    h(
      "div",
      { class: "head" },
      h("h2", { class: "subject" }, `Configuration ${entry.number}${host && ` of ${host}`}`),
      h("p", { class: "state" }, buildResultIcon(entry), formatResult(entry)),
    ),
    h(
      "div",
      { key: "buttons", class: "buttons" },
      undecided && buildDecisionButtons(undecided),
      mayRestore && buildActionButton(`Roll back to ${entry.number}`, () => rollBackTo(entry.number)),
    ),
    buildFactList([
      ["Why", entry.reason && linkFailedMember(entry.reason, host)],
      ["When", formatTime(entry.at) + (endedAt ? `; decided after ${formatDuration(tookS)}` : "")],
      ["How", `${entry.how} by ${entry.by}`],
      ["Canary", entry.canary && `${entry.canary} of each agent`],
      ["Release", Object.entries(entry.links).map(([link, target]) => h("p", {}, `${link} → ${target}`))],
      ["Meanwhile", buildRecordLinks(host, entry, endedAt)],
    ]),
    undecided && h("div", { key: "progress", class: "change" }, buildProgress(undecided)),
    steps.length > 0 &&
      h("div", { key: "steps", class: "part text" }, h("h3", {}, "Steps"), h("ol", { id: "steps" }, steps)),
    actions.length > 0 &&
      h(
        "div",
        { key: "actions", class: "part text" },
        h("h3", {}, "Changes"),
        h(
          "ul",
          {},
          actions.map((each) => h("li", {}, each.replaceAll(" -> ", " → "))),
        ),
      ),
  ];
}

/**
 * Return the reason of a failed deploy, in which the member that it begins with is a link.
 * @param {string} reason
 * @param {string} host
 */
function linkFailedMember(reason, host) {
  const [member] = reason.match(/^[^\s/]+\/\d+/) ?? [""];
  return [
    member && buildMemberLink(qualifyAgent(member, host), { class: "name link" }, member),
    reason.slice(member.length),
  ];
}

/**
 * Return the links to the output and the events of a deploy.
 * @param {string} host
 * @param {Entry} entry
 * @param {string | null} endedAt
 */
function buildRecordLinks(host, { at, reason }, endedAt) {
  const period = {
    since: formatIsoTime(at),
    until: endedAt && formatIsoTime(Date.parse(endedAt) + AFTER_VERDICT_MS),
  };
  const failedAgent = reason.match(/^([^\s/]+)\/\d/)?.[1];
  const select = (failedAgent || host) && qualifyAgent(failedAgent ?? "all", host);
  return h(
    "p",
    { class: "links" },
    h("a", { href: buildUrl({ view: "logs", select, ...period }) }, failedAgent ? `Log of ${failedAgent}` : "Logs"),
    h("a", { href: buildUrl({ view: "events", host, ...period }) }, "Events"),
  );
}

getElement("review").addEventListener("click", () => reviewChanges());
