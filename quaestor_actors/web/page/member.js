// The view of a member: its reason, actions, last hour, events and log.

import { askUser, buildActionButton, buildAnswerButton, confirmAndSend, sendChange } from "./actions.js";
import { buildMemberUrl, buildUrl, getAddress, quoteSelector } from "./address.js";
import { buildChart } from "./chart.js";
import { chooseTone, cluster, getDisplayState, getUsage, mayOperate, qualifyAgent, selectMembers } from "./cluster.js";
import { getElement, h, render } from "./dom.js";
import { chooseEventTone, computeEventsVersion } from "./events.js";
import { FetchedDocument } from "./fetched.js";
import { LogPane } from "./log.js";
import { buildFactList, buildMemberLink, buildToneIcon, highlightCommands } from "./parts.js";
import { buildSilenceButton, describeSilences } from "./silences.js";
import {
  formatAge,
  formatCount,
  formatMebibytes,
  formatNumber,
  formatPercent,
  formatState,
  formatTime,
  getServerTime,
} from "./text.js";

/** @typedef {import("./cluster.js").Member} Member */

const INITIAL_LINES = 200;
const MAX_EVENTS = 50;
const REFRESH_INTERVAL_MS = 30_000;

const log = new LogPane("log");
// Events are polled, not streamed: a browser opens only six connections to one server.
const [events, usage] = [new FetchedDocument(), new FetchedDocument()];

export function showMember() {
  const name = getAddress().get("member") ?? "";
  const member = cluster.members.get(name);
  if (member?.job) {
    location.replace(buildMemberUrl(name));
    return;
  }
  if (cluster.disconnectedSince === null) {
    const version = `${Math.floor(getServerTime() / REFRESH_INTERVAL_MS)} ${member?.state === "unknown"}`;
    events.refresh("events", { select: name, lines: MAX_EVENTS }, `${version} ${computeEventsVersion([name])}`);
    if (member) usage.refresh("usage", { select: name }, version);
  }
  log.show({ select: name, lines: INITIAL_LINES }, { isLive: true, emptyText: "It has written nothing yet." });
  render(getElement("member-name"), name);
  const display = member && getDisplayState(name, member);
  render(
    getElement("member-state"),
    display && [buildToneIcon(chooseTone(name)), `${formatState(display.state)} for ${formatAge(display.since)}`],
  );
  render(getElement("member-facts"), member ? buildFacts(name, member) : buildMissingMember(name));
  render(getElement("events"), buildEventList());
  getElement("member-events").setAttribute("href", buildUrl({ view: "events", select: quoteSelector(name) }));
  getElement("member-search").setAttribute("href", buildUrl({ view: "logs", select: quoteSelector(name) }));
}

export function closeMember() {
  log.close();
}

/**
 * Say that a member is not there. A floating one may be on another host by now.
 * @param {string} name
 */
function buildMissingMember(name) {
  const others = selectMembers(({ member }) => `${name}@`.startsWith(`${member}@`));
  return h(
    "p",
    { class: "empty links" },
    "The cluster has no member of this name now.",
    others.map((each) => buildMemberLink(each.name)),
  );
}

/**
 * @param {string} name
 * @param {Member} member
 */
function buildFacts(name, member) {
  const isEjected = getDisplayState(name, member).state === "ejected";
  const process = [member.pid && `pid ${member.pid}`, member.address, formatCount(member.restarts, "restart")];
  const failure = member.reason.includes(member.last_failure) ? "" : `: ${member.last_failure}`;
  const { ejection, error_rate, load, memory_bytes, cpu_percent } = getUsage(name) ?? {};
  const figures = [
    typeof load === "number" && `load ${formatNumber(load, 2)}`,
    typeof memory_bytes === "number" && `${formatMebibytes(memory_bytes)} MiB`,
    typeof cpu_percent === "number" && `CPU ${formatNumber(cpu_percent, 1)}%`,
  ];
  const remedy = cluster.problemsByMember.get(name)?.remedy;
  const charts = buildCharts(name);
  return [
    mayOperate()
      ? buildActions(name, member)
      : h("p", { class: "buttons muted" }, `The token ${cluster.token.name} is only for reading.`),
    buildFactList([
      ["Why", (isEjected && ejection) || member.reason],
      ["What to do", remedy && highlightCommands(remedy, true)],
      ["Next", !isEjected && member.next],
      ["Errors", typeof error_rate === "number" && `${formatPercent(error_rate)} of its recent calls`],
      ["Last failure", member.failed_at ? formatTime(member.failed_at) + failure : "none"],
      ["Process", process.filter(Boolean).join(" · ")],
      ["Usage", !charts.length && figures.filter(Boolean).join(" · ")],
      ["Alerts", describeSilences(member.agent, member.cluster_host)],
    ]),
    charts.length > 0 && h("div", { key: "charts", class: "charts" }, charts),
    usage.error && h("p", { key: "error", class: "muted usage-error" }, usage.error),
  ];
}

/**
 * @param {string} name
 * @param {Member} member
 */
function buildActions(name, { agent, cluster_host, state }) {
  const [select, agentSelector] = [[name], qualifyAgent(agent, cluster_host)];
  const isKnown = state !== "unknown";
  const isDown = ["stopped", "failed", "done"].includes(state);
  /** @type {(command: string, effect: string, isUsable: boolean, kind?: string) => import("./dom.js").Item} */
  const buildCommandButton = (command, effect, isUsable, kind) =>
    buildActionButton(command, () => confirmAndSend(command, name, effect, command.toLowerCase(), { select }, kind), {
      isUsable: isKnown && isUsable,
      kind,
    });
  const rollingEffect = "Its members restart one after the other. Each waits until the one before it serves.";
  return h(
    "div",
    { class: "buttons" },
    buildActionButton("Start", () => sendChange(`Start ${name}`, "start", { select }), {
      isUsable: isDown || ["drained", "resting"].includes(state),
    }),
    buildCommandButton("Restart", "It finishes its requests, stops, and starts again.", state !== "resting"),
    buildCommandButton("Drain", "It stays up and gets no new requests, until you start it.", state === "serving"),
    buildCommandButton(
      "Stop",
      "It finishes its requests and stops. It stays stopped until you start it.",
      !isDown,
      "stop",
    ),
    buildActionButton(
      "Restart agent",
      () =>
        confirmAndSend("Restart", agentSelector, rollingEffect, "restart", { select: [agentSelector], rolling: true }),
      { isUsable: isKnown },
    ),
    buildActionButton("Scale agent", () => scaleAgent(agent, cluster_host), { isUsable: isKnown }),
    buildSilenceButton(agent, cluster_host),
  );
}

/**
 * @param {string} agent
 * @param {string} host
 */
async function scaleAgent(agent, host) {
  const name = qualifyAgent(agent, host);
  const currentCount = selectMembers((each) => each.agent === agent && each.cluster_host === host).length;
  // With no member, the page would have no link to the agent.
  const field = h("input", { name: "count", type: "number", min: 1, required: true, value: currentCount });
  const body = [
    h("label", {}, "Members", field),
    h("p", {}, "The number holds until the configuration is read again."),
  ];
  const count = (await askUser(`Scale ${name}`, body, buildAnswerButton("Scale", "yes")))?.get("count");
  if (count) await sendChange(`Scale ${name} to ${count}`, "scale", { agent: name, count: Number(count) });
}

/**
 * Return the charts that have something to show.
 * @param {string} name
 */
function buildCharts(name) {
  /** @type {({at: string} & import("./cluster.js").Usage)[]} */
  const samples = usage.document?.samples ?? [];
  /** @type {(field: keyof import("./cluster.js").Usage, title: string, scale: {unit?: number, digits: number, minTop: number}) => import("./dom.js").Item} */
  const buildUsageChart = (field, title, { unit = 1, digits, minTop }) => {
    /** @type {import("./chart.js").Point[]} */
    const history = samples.flatMap((each) =>
      each[field] === null ? [] : [[Date.parse(each.at), each[field] / unit]],
    );
    const current = getUsage(name)?.[field];
    return buildChart({ title, history, current: current && current / unit, digits, minTop });
  };
  return [
    buildUsageChart("load", "Load", { digits: 2, minTop: 1 }),
    buildUsageChart("memory_bytes", "Memory, MiB", { unit: 2 ** 20, digits: 1, minTop: 1 }),
    buildUsageChart("cpu_percent", "CPU, %", { digits: 1, minTop: 10 }),
  ].filter(Boolean);
}

function buildEventList() {
  /** @type {import("./events.js").ClusterEvent[]} */
  const newestFirst = events.document?.events.toReversed() ?? [];
  const items = newestFirst.map((each, index, all) =>
    h(
      "li",
      { key: `${each.at} ${all.findIndex(({ at }) => at === each.at) - index}`, class: chooseEventTone(each) },
      h("time", {}, formatTime(each.at)),
      h("b", {}, formatState(each.after)),
      h("span", {}, each.reason),
    ),
  );
  const remarks = [events.error, ...(events.document?.remarks ?? [])].filter(Boolean);
  return [remarks.map((each) => h("p", { class: "muted" }, each)), h("ul", { key: "list" }, items)].flat();
}
