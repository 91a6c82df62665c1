// The open member: its reason, actions, last hour, events and log.

import { askUser, buildActionButton, buildAnswerButton, confirmAndSend, sendChange } from "./actions.js";
import { get } from "./api.js";
import { buildChart } from "./chart.js";
import {
  chooseTone,
  cluster,
  getDisplayState,
  getUsage,
  JOB_STATES,
  mayOperate,
  qualifyAgent,
  selectMembers,
} from "./cluster.js";
import { getElement, h, render } from "./dom.js";
import { followLog } from "./log.js";
import { focusRow } from "./members.js";
import { buildToneIcon, getOpenMember, highlightCommands } from "./parts.js";
import {
  formatAge,
  formatCount,
  formatMebibytes,
  formatNumber,
  formatPercent,
  formatState,
  formatTime,
} from "./text.js";

/** @typedef {import("./cluster.js").Member} Member */

const MAX_EVENTS = 50;
/** The time between two requests for events if the member has changed. */
const EVENTS_MIN_INTERVAL_MS = 1000;
/** The time between two requests for events if the member has not changed. */
const EVENTS_INTERVAL_MS = 30_000;
const USAGE_INTERVAL_MS = 30_000;

/** Everything about the open member that is not in the overview. */
class MemberDetails {
  /** @param {string} name */
  constructor(name) {
    this.name = name;
    this.log = /** @type {AbortController | null} */ (null);
    this.wasReachable = true;
    this.samples = /** @type {({at: string} & import("./cluster.js").Usage)[]} */ ([]);
    this.usageError = "";
    this.usageFetchedAt = -Infinity;
    this.events =
      /** @type {{at: string, before: string | null, after: string, reason: string, failed: boolean | null}[]} */ ([]);
    this.eventsError = "";
    this.eventsFetchedAt = -Infinity;
    /** The member as it was at the last two requests for events. An event may be written after its change. */
    this.membersAtLastFetches = /** @type {(Member | undefined)[]} */ ([]);
  }

  /**
   * Fetch the parts that are due. Events are polled, not streamed: a browser opens only six connections to one server.
   * @param {Member | undefined} member
   */
  refresh(member) {
    const isReachable = cluster.disconnectedSince === null && member?.state !== "unknown";
    // A stream that began without the member's host never gets its lines.
    const isBack = isReachable && !this.wasReachable;
    if (document.hidden || (isBack && member?.cluster_host !== cluster.host)) this.close();
    if (isBack) this.usageFetchedAt = this.eventsFetchedAt = -Infinity;
    this.wasReachable = isReachable;
    if (document.hidden || cluster.disconnectedSince !== null) return;
    if (!this.log) {
      this.log = new AbortController();
      followLog(this.name, this.log.signal);
    }
    const time = performance.now();
    if (time - this.usageFetchedAt > USAGE_INTERVAL_MS) this.fetchUsage();
    const hasChanged = this.membersAtLastFetches.some((each) => each !== member);
    if (time - this.eventsFetchedAt > (hasChanged ? EVENTS_MIN_INTERVAL_MS : EVENTS_INTERVAL_MS))
      this.fetchEvents(member);
  }

  async fetchUsage() {
    this.usageFetchedAt = Infinity;
    const reply = await get("usage", { select: this.name }).catch((error) => ({ error: error.message }));
    [this.samples, this.usageError, this.usageFetchedAt] = [
      reply.samples ?? this.samples,
      reply.error ?? "",
      performance.now(),
    ];
    showMember();
  }

  /** @param {Member | undefined} member */
  async fetchEvents(member) {
    [this.eventsFetchedAt, this.membersAtLastFetches] = [Infinity, [member, this.membersAtLastFetches[0] ?? member]];
    const reply = await get("events", { select: this.name, lines: String(MAX_EVENTS) }).catch((error) => ({
      remarks: [error.message],
    }));
    if (reply.events?.length) this.events = reply.events.reverse();
    [this.eventsError, this.eventsFetchedAt] = [reply.remarks?.join("; ") ?? "", performance.now()];
    showMember();
  }

  close() {
    this.log?.abort();
    this.log = null;
  }
}

let details = /** @type {MemberDetails | null} */ (null);

/** Close the member, and remove its name from the URL. */
export function closeMember() {
  if (getOpenMember() !== null) location.assign("#");
}

/** Show the member that the page's URL names, or none. */
export function showMember() {
  const name = getElement("cluster").hidden ? null : getOpenMember();
  const before = details?.name ?? null;
  if (name !== before) {
    details?.close();
    details = name === null ? null : new MemberDetails(name);
    getElement("member").hidden = name === null;
    getElement("cluster").classList.toggle("has-member", name !== null);
  }
  if (details) {
    const member = cluster.members.get(details.name);
    details.refresh(member);
    render(getElement("member-facts"), buildFacts(details, member));
    render(getElement("events"), buildEventList(details));
  }
  if (name === before) return;
  if (name === null) {
    focusRow(before ?? "");
  } else {
    scrollTo(0, 0);
    getElement("member-name").focus();
  }
}

/**
 * @param {MemberDetails} memberDetails
 * @param {Member | undefined} member
 */
function buildFacts(memberDetails, member) {
  const { name } = memberDetails;
  const display = member && getDisplayState(name, member);
  const head = h(
    "div",
    { class: "head" },
    h("h2", { id: "member-name", tabindex: -1 }, name),
    display &&
      h(
        "p",
        { class: "state" },
        buildToneIcon(chooseTone(name)),
        `${formatState(display.state)} for ${formatAge(display.since)}`,
      ),
    h("button", { key: "close", type: "button", class: "quiet", onclick: closeMember }, "Close"),
  );
  if (!member) return [head, h("p", { class: "empty" }, "The cluster has no member of this name now.")];
  const process = [member.pid && `pid ${member.pid}`, member.address, formatCount(member.restarts, "restart")];
  const failure = member.reason.includes(member.last_failure) ? "" : `: ${member.last_failure}`;
  const usage = getUsage(name);
  /** @type {[string, import("./dom.js").Child][]} */
  const lines = [
    ["Why", (display?.state === "ejected" && usage?.ejection) || member.reason],
    [
      "What to do",
      cluster.problemsByMember.get(name)?.remedy && highlightCommands(cluster.problemsByMember.get(name)?.remedy ?? ""),
    ],
    ["Next", display?.state !== "ejected" && member.next],
    ["Errors", typeof usage?.error_rate === "number" && `${formatPercent(usage.error_rate)} of its recent calls`],
    ["Last failure", member.failed_at ? formatTime(member.failed_at) + failure : "none"],
    ["Process", process.filter(Boolean).join(" · ")],
  ];
  const list = lines.flatMap(([label, text]) =>
    text ? [h("dt", { key: label }, label), h("dd", { key: label }, text)] : [],
  );
  return [
    head,
    mayOperate()
      ? buildActions(name, member)
      : h("p", { class: "buttons muted" }, `The token ${cluster.token.name} is only for reading.`),
    h("div", { class: "facts scroll", tabindex: 0, role: "group", "aria-label": "Reason" }, h("dl", {}, list)),
    h("div", { class: "charts" }, buildCharts(memberDetails)),
    memberDetails.usageError && h("p", { class: "muted fault" }, memberDetails.usageError),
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
  /** @type {(command: string, effect: string, isUsable: boolean) => import("./dom.js").Item} */
  const buildCommandButton = (command, effect, isUsable) =>
    buildActionButton(command, () => confirmAndSend(command, name, effect, command.toLowerCase(), { select }), {
      isUsable: isKnown && isUsable,
    });
  if (JOB_STATES.has(state)) {
    return h(
      "div",
      { class: "buttons" },
      buildActionButton("Run now", () => confirmAndSend("Run", name, "The job runs at once.", "run-now", { select })),
      buildActionButton("Start", () => sendChange(`Start ${name}`, "start", { select }), {
        isUsable: state === "paused",
      }),
      buildCommandButton(
        "Stop",
        "The current run stops. The job does not run again until you start it.",
        state !== "paused",
      ),
    );
  }
  const rollingEffect = "Its members restart one after the other. Each waits until the one before it serves.";
  return h(
    "div",
    { class: "buttons" },
    buildActionButton("Start", () => sendChange(`Start ${name}`, "start", { select }), {
      isUsable: isDown || state === "drained",
    }),
    buildCommandButton("Restart", "It finishes its requests, stops, and starts again.", true),
    buildCommandButton("Drain", "It stays up and gets no new requests, until you start it.", state === "serving"),
    buildCommandButton("Stop", "It finishes its requests and stops. It stays stopped until you start it.", !isDown),
    h("span", { class: "gap" }),
    buildActionButton(
      "Restart agent",
      () =>
        confirmAndSend("Restart", agentSelector, rollingEffect, "restart", { select: [agentSelector], rolling: true }),
      { isUsable: isKnown },
    ),
    buildActionButton("Scale agent", () => scaleAgent(agent, cluster_host), { isUsable: isKnown }),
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

/** @param {MemberDetails} memberDetails */
function buildCharts({ name, samples }) {
  /** @type {(field: keyof import("./cluster.js").Usage, title: string, minTop: number, format: (value: any) => string) => import("./dom.js").View} */
  const buildUsageChart = (field, title, minTop, format) => {
    /** @type {import("./chart.js").Point[]} */
    const history = samples.flatMap((each) => (each[field] === null ? [] : [[Date.parse(each.at), each[field]]]));
    return buildChart({ title, history, current: getUsage(name)?.[field], format, minTop }, showMember);
  };
  return [
    buildUsageChart("load", "Load", 1, (value) => formatNumber(value, 2)),
    buildUsageChart("memory_bytes", "Memory, MiB", 2 ** 20, formatMebibytes),
    buildUsageChart("cpu_percent", "CPU, %", 10, (value) => formatNumber(value, 1)),
  ];
}

/** @param {MemberDetails} memberDetails */
function buildEventList(memberDetails) {
  const items = memberDetails.events.map((each, index, all) =>
    h(
      "li",
      { key: `${each.at} ${all.findIndex(({ at }) => at === each.at) - index}`, class: each.failed && "bad" },
      h("time", {}, formatTime(each.at)),
      h("b", {}, formatState(each.after)),
      h("span", {}, each.reason),
    ),
  );
  return [
    memberDetails.eventsError && h("p", { class: "muted" }, memberDetails.eventsError),
    h("ul", { key: "list" }, items),
  ];
}
