// The open member: its reason, actions, last hour, events and log.

import { actionButton, answerButton, ask, confirmAndSend, send } from "./actions.js";
import { get } from "./api.js";
import { chart } from "./chart.js";
import { cluster, mayOperate, membersWhere, OF_JOBS, onHost, shownState, toneOf, usageOf } from "./cluster.js";
import { byId, h, render } from "./dom.js";
import { followLog } from "./log.js";
import { focusRow } from "./members.js";
import { mark, openMember, withCommands } from "./parts.js";
import { age, clockTime, counted, decimal, mebibytes, percent, words } from "./text.js";

/** @typedef {import("./cluster.js").Member} Member */

const EVENTS = 50;
/** Between two requests for events: after a change of the member, and without one. */
const EVENTS_PAUSE_MS = 1000;
const EVENTS_MS = 30_000;
const USAGE_MS = 30_000;

/** Everything about the open member that is not in the overview. */
class Details {
  /** @param {string} name */
  constructor(name) {
    this.name = name;
    this.log = /** @type {AbortController | null} */ (null);
    this.wasReachable = true;
    this.samples = /** @type {({at: string} & import("./cluster.js").Usage)[]} */ ([]);
    this.usageFault = "";
    this.usageAt = -Infinity;
    this.events =
      /** @type {{at: string, before: string | null, after: string, reason: string, failed: boolean | null}[]} */ ([]);
    this.eventsFault = "";
    this.eventsAt = -Infinity;
    /** The member when its events were asked for, and the time before. An event may be written after the change. */
    this.eventsFor = /** @type {(Member | undefined)[]} */ ([]);
  }

  /**
   * Ask for the parts that are due. Events are no stream: a browser opens only six connections to one server.
   * @param {Member | undefined} member
   */
  refresh(member) {
    const isReachable = cluster.awaySince === null && member?.state !== "unknown";
    // A stream that began without the member's host never gets its lines.
    const isBack = isReachable && !this.wasReachable;
    if (document.hidden || (isBack && member?.cluster_host !== cluster.host)) this.close();
    if (isBack) this.usageAt = this.eventsAt = -Infinity;
    this.wasReachable = isReachable;
    if (document.hidden || cluster.awaySince !== null) return;
    if (!this.log) {
      this.log = new AbortController();
      followLog(this.name, this.log.signal);
    }
    const time = performance.now();
    if (time - this.usageAt > USAGE_MS) this.askUsage();
    const hasChanged = this.eventsFor.some((each) => each !== member);
    if (time - this.eventsAt > (hasChanged ? EVENTS_PAUSE_MS : EVENTS_MS)) this.askEvents(member);
  }

  async askUsage() {
    this.usageAt = Infinity;
    const found = await get("usage", { select: this.name }).catch((error) => ({ error: error.message }));
    [this.samples, this.usageFault, this.usageAt] = [
      found.samples ?? this.samples,
      found.error ?? "",
      performance.now(),
    ];
    showMember();
  }

  /** @param {Member | undefined} member */
  async askEvents(member) {
    [this.eventsAt, this.eventsFor] = [Infinity, [member, this.eventsFor[0] ?? member]];
    const found = await get("events", { select: this.name, lines: String(EVENTS) }).catch((error) => ({
      remarks: [error.message],
    }));
    if (found.events?.length) this.events = found.events.reverse();
    [this.eventsFault, this.eventsAt] = [found.remarks?.join("; ") ?? "", performance.now()];
    showMember();
  }

  close() {
    this.log?.abort();
    this.log = null;
  }
}

let details = /** @type {Details | null} */ (null);

/** Close the member, and leave its address. */
export function closeMember() {
  if (openMember() !== null) location.assign("#");
}

/** Show the member that the page's address names, or none. */
export function showMember() {
  const name = byId("cluster").hidden ? null : openMember();
  const before = details?.name ?? null;
  if (name !== before) {
    details?.close();
    details = name === null ? null : new Details(name);
    byId("member").hidden = name === null;
    byId("cluster").classList.toggle("has-member", name !== null);
  }
  if (details) {
    const member = cluster.members.get(details.name);
    details.refresh(member);
    render(byId("member-facts"), facts(details, member));
    render(byId("events"), events(details));
  }
  if (name === before) return;
  if (name === null) {
    focusRow(before ?? "");
  } else {
    scrollTo(0, 0);
    byId("member-name").focus();
  }
}

/**
 * @param {Details} known
 * @param {Member | undefined} member
 */
function facts(known, member) {
  const { name } = known;
  const shown = member && shownState(name, member);
  const head = h(
    "div",
    { class: "head" },
    h("h2", { id: "member-name", tabindex: -1 }, name),
    shown && h("p", { class: "state" }, mark(toneOf(name)), `${words(shown.state)} for ${age(shown.since)}`),
    h("button", { key: "close", type: "button", class: "quiet", onclick: closeMember }, "Close"),
  );
  if (!member) return [head, h("p", { class: "empty" }, "The cluster has no member of this name now.")];
  const process = [member.pid && `pid ${member.pid}`, member.address, counted(member.restarts, "restart")];
  const failure = member.reason.includes(member.last_failure) ? "" : `: ${member.last_failure}`;
  const usage = usageOf(name);
  /** @type {[string, import("./dom.js").Child][]} */
  const lines = [
    ["Why", (shown?.state === "ejected" && usage?.ejection) || member.reason],
    ["What to do", cluster.problemOf.get(name)?.remedy && withCommands(cluster.problemOf.get(name)?.remedy ?? "")],
    ["Next", shown?.state !== "ejected" && member.next],
    ["Errors", typeof usage?.error_rate === "number" && `${percent(usage.error_rate)} of its recent calls`],
    ["Last failure", member.failed_at ? clockTime(member.failed_at) + failure : "none"],
    ["Process", process.filter(Boolean).join(" · ")],
  ];
  const list = lines.flatMap(([label, text]) =>
    text ? [h("dt", { key: label }, label), h("dd", { key: label }, text)] : [],
  );
  return [
    head,
    mayOperate()
      ? actions(name, member)
      : h("p", { class: "buttons muted" }, `The token ${cluster.token.name} is only for reading.`),
    h("div", { class: "facts scroll", tabindex: 0, role: "group", "aria-label": "Reason" }, h("dl", {}, list)),
    h("div", { class: "charts" }, charts(known)),
    known.usageFault && h("p", { class: "muted fault" }, known.usageFault),
  ];
}

/**
 * @param {string} name
 * @param {Member} member
 */
function actions(name, { agent, cluster_host, state }) {
  const [select, ofAgent] = [[name], onHost(agent, cluster_host)];
  const isKnown = state !== "unknown";
  const isDown = ["stopped", "failed", "done"].includes(state);
  /** @type {(verb: string, effect: string, isUsable: boolean) => import("./dom.js").Item} */
  const command = (verb, effect, isUsable) =>
    actionButton(verb, () => confirmAndSend(verb, name, effect, verb.toLowerCase(), { select }), {
      isUsable: isKnown && isUsable,
    });
  if (OF_JOBS.has(state)) {
    return h(
      "div",
      { class: "buttons" },
      actionButton("Run now", () => confirmAndSend("Run", name, "The job runs at once.", "run-now", { select })),
      actionButton("Start", () => send(`Start ${name}`, "start", { select }), { isUsable: state === "paused" }),
      command("Stop", "The current run stops. The job does not run again until you start it.", state !== "paused"),
    );
  }
  const rolling = "Its members restart one after the other. Each waits until the one before it serves.";
  return h(
    "div",
    { class: "buttons" },
    actionButton("Start", () => send(`Start ${name}`, "start", { select }), {
      isUsable: isDown || state === "drained",
    }),
    command("Restart", "It finishes its requests, stops, and starts again.", true),
    command("Drain", "It stays up and gets no new requests, until you start it.", state === "serving"),
    command("Stop", "It finishes its requests and stops. It stays stopped until you start it.", !isDown),
    h("span", { class: "gap" }),
    actionButton(
      "Restart agent",
      () => confirmAndSend("Restart", ofAgent, rolling, "restart", { select: [ofAgent], rolling: true }),
      { isUsable: isKnown },
    ),
    actionButton("Scale agent", () => scale(agent, cluster_host), { isUsable: isKnown }),
  );
}

/**
 * @param {string} agent
 * @param {string} host
 */
async function scale(agent, host) {
  const name = onHost(agent, host);
  const present = membersWhere((each) => each.agent === agent && each.cluster_host === host).length;
  // With no member, the page would have no way to the agent.
  const field = h("input", { name: "count", type: "number", min: 1, required: true, value: present });
  const body = [
    h("label", {}, "Members", field),
    h("p", {}, "The number holds until the configuration is read again."),
  ];
  const count = (await ask(`Scale ${name}`, body, answerButton("Scale", "yes")))?.get("count");
  if (count) await send(`Scale ${name} to ${count}`, "scale", { agent: name, count: Number(count) });
}

/** @param {Details} known */
function charts({ name, samples }) {
  /** @type {(field: keyof import("./cluster.js").Usage, title: string, least: number, format: (value: any) => string) => import("./dom.js").View} */
  const of = (field, title, least, format) => {
    /** @type {import("./chart.js").Point[]} */
    const past = samples.flatMap((each) => (each[field] === null ? [] : [[Date.parse(each.at), each[field]]]));
    return chart({ title, past, present: usageOf(name)?.[field], format, least }, showMember);
  };
  return [
    of("load", "Load", 1, (value) => decimal(value, 2)),
    of("memory_bytes", "Memory, MiB", 2 ** 20, mebibytes),
    of("cpu_percent", "CPU, %", 10, (value) => decimal(value, 1)),
  ];
}

/** @param {Details} known */
function events(known) {
  const items = known.events.map((each, place, all) =>
    h(
      "li",
      { key: `${each.at} ${all.findIndex(({ at }) => at === each.at) - place}`, class: each.failed && "bad" },
      h("time", {}, clockTime(each.at)),
      h("b", {}, words(each.after)),
      h("span", {}, each.reason),
    ),
  );
  return [known.eventsFault && h("p", { class: "muted" }, known.eventsFault), h("ul", { key: "list" }, items)];
}
