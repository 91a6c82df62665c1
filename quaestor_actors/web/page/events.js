// The timeline of the cluster's events, the newest first. Equal events of many members are one entry.

import {
  bindFormToAddress,
  buildDeployUrl,
  buildHostUrl,
  buildMemberUrl,
  buildUrl,
  getAddress,
  splitSelectors,
} from "./address.js";
import { cluster, isTokenLimited, qualifyAgent } from "./cluster.js";
import { getElement, h, render, requestDraw } from "./dom.js";
import { buildToneIcon } from "./parts.js";
import { buildProblem } from "./problems.js";
import { RecordReader } from "./records.js";
import { buildSilence, buildSilenceButton, findSilences } from "./silences.js";
import {
  compareNames,
  formatDay,
  formatIsoTime,
  formatNumber,
  formatState,
  formatTimeOfDay,
  getServerTime,
} from "./text.js";

/**
 * @typedef {{at: string, kind: string, subject: string, after: string, reason: string, failed: boolean | null,
 *   pid: number | null, incarnation: number | null, cluster_host?: string}} ClusterEvent
 * @typedef {{key: string, events: ClusterEvent[]}} Entry Equal events, the newest first.
 */

const MAX_EVENTS = 1000;
/** The time within which equal events are one entry. */
const ENTRY_SPAN_MS = 10_000;
/** The time after a change of a member in which its event may still be written. */
const EVENT_DELAY_MS = 3000;
const MAX_NAMED_SUBJECTS = 3;
/** @type {[import("./cluster.js").Tone, string[]][]} */
const STATES_BY_TONE = [
  ["bad", ["failed", "missed", "backing_off", "crashed", "gave_up", "degraded", "lost", "ejected", "rejected"]],
  ["bad", ["rolled_back", "refused", "no leader", "fallback"]],
  ["ok", ["serving", "running", "succeeded", "joined", "offered", "restored", "good", "following"]],
  ["busy", ["starting", "stopping", "draining", "on_trial", "canary", "connecting"]],
];

const fillForm = bindFormToAddress(getElement("events-form"), "events", closeEvents);
let events = /** @type {ClusterEvent[]} */ ([]);
let remarks = /** @type {string[]} */ ([]);
/** The entries that name all their subjects. */
const expandedKeys = new Set();
/** The list as it was last built, and what it was built from. */
let drawn = { events, version: "", views: /** @type {import("./dom.js").View[]} */ ([]) };

const reader = new RecordReader("events", {
  onBegin() {
    [events, remarks] = [[], []];
    expandedKeys.clear();
  },
  onLines(lines) {
    const documents = lines.map((each) => JSON.parse(each));
    remarks = [...new Set([...remarks, ...documents.flatMap((each) => each.remarks ?? [])])];
    const added = documents.flatMap((each) => each.events).reverse();
    if (added.length) {
      events = [...added, ...events].sort((one, other) => Date.parse(other.at) - Date.parse(one.at));
      events.length = Math.min(events.length, MAX_EVENTS);
    }
    requestDraw();
  },
});

export function showEvents() {
  const address = getAddress();
  const host = address.get("host") ?? "";
  showHostChoice(host);
  fillForm();
  const names = splitSelectors(address.get("select"));
  // What happens to a host is recorded by the others.
  const ofHost = [`all@${host}`, ...(isTokenLimited() ? [] : [host])];
  const select = host && !names.length ? ofHost : names.map((each) => qualifyAgent(each, host));
  const [since, until] = [address.get("since"), address.get("until")];
  reader.read({ select, since, until, lines: MAX_EVENTS }, !until);
  render(getElement("timeline-state"), reader.isLoading ? "reading…" : reader.isLive && !reader.error && "live");
  render(
    getElement("timeline-remarks"),
    [...remarks, reader.error].filter(Boolean).map((each) => h("p", {}, each)),
  );
  render(getElement("host-actions"), host && buildSilenceButton("", host, `Silence ${host}`));
  const views = getEntryViews(address.get("failures") === "true");
  const older = { ...Object.fromEntries(address), until: events.length && formatIsoTime(events.at(-1)?.at ?? "", 3) };
  render(
    getElement("timeline"),
    host && buildHostSummary(host),
    views,
    !views.length && !reader.isLoading && !reader.error && h("p", { class: "empty" }, "There are no such events."),
    events.length === MAX_EVENTS &&
      h("p", { key: "older", class: "empty" }, h("a", { class: "link", href: buildUrl(older) }, "Older events")),
  );
}

export function closeEvents() {
  reader.close();
}

/** @param {string} chosen It may be a host that was removed. */
function showHostChoice(chosen) {
  const names = new Set([...cluster.hosts.map(({ name }) => name), chosen].filter(Boolean));
  getElement("host-choice").hidden = !names.size;
  render(
    getElement("host-field"),
    h("option", { key: "", value: "" }, "all"),
    [...names].map((name) => h("option", { key: name, value: name }, name)),
  );
}

/**
 * Return what is wrong with a host now, and its silences.
 * @param {string} host
 */
function buildHostSummary(host) {
  const problems = cluster.problems.filter((each) => each.cluster_host === host && !each.members.length);
  return h(
    "ul",
    { key: "host", class: "host-summary" },
    problems.map(buildProblem),
    findSilences("", host).map(buildSilence),
  );
}

/**
 * Return a text that changes when these members may have new events, about once a second at most.
 * @param {string[]} names
 */
export function computeEventsVersion(names) {
  const members = names.flatMap((name) => cluster.members.get(name) ?? []);
  const now = getServerTime();
  const isChanging = members.some(({ since }) => now - Date.parse(since) < EVENT_DELAY_MS);
  return isChanging ? String(Math.floor(now / 1000)) : JSON.stringify(members);
}

/** @param {ClusterEvent} event */
export function chooseEventTone({ failed, kind, after }) {
  if (failed || (kind === "configuration" && after === "paused")) return "bad";
  return STATES_BY_TONE.find(([, states]) => states.includes(after))?.[0] ?? "idle";
}

/**
 * Return a section for each day; the same views as last time if nothing has changed, which `render` then skips.
 * @param {boolean} hasOnlyFailures
 */
function getEntryViews(hasOnlyFailures) {
  const version = `${hasOnlyFailures} ${expandedKeys.size} ${cluster.members.size}`;
  if (drawn.events !== events || drawn.version !== version) {
    const entries = foldEvents(events.filter((each) => !hasOnlyFailures || chooseEventTone(each) === "bad"));
    const days = [...new Set(entries.map((each) => formatDay(each.events[0].at)))];
    const views = days.map((day) =>
      h(
        "div",
        { key: day },
        h("h3", {}, day),
        h("ol", {}, entries.filter((each) => formatDay(each.events[0].at) === day).map(buildEntry)),
      ),
    );
    drawn = { events, version, views };
  }
  return drawn.views;
}

/**
 * Join the equal events of different subjects. An event never moves past an earlier one of its own subject.
 * @param {ClusterEvent[]} newestFirst
 */
function foldEvents(newestFirst) {
  const entries = /** @type {Entry[]} */ ([]);
  const [placesByChange, placesBySubject] = /** @type {Map<string, number>[]} */ ([new Map(), new Map()]);
  for (const event of newestFirst.toReversed()) {
    const [change, subject] = [`${event.kind} ${event.after} ${event.reason}`, formatSubject(event)];
    let place = placesByChange.get(change) ?? -1;
    const firstAt = Date.parse(entries[place]?.events.at(-1)?.at ?? "");
    if (place <= (placesBySubject.get(subject) ?? -1) || Date.parse(event.at) - firstAt > ENTRY_SPAN_MS) {
      place = entries.push({ key: `${event.at} ${subject} ${change}`, events: [] }) - 1;
    }
    entries[place].events.unshift(event);
    placesByChange.set(change, place);
    placesBySubject.set(subject, place);
  }
  return entries.reverse();
}

/** @param {ClusterEvent} event */
function formatSubject({ kind, subject, cluster_host = "" }) {
  if (["member", "agent", "actor"].includes(kind) || !cluster_host) return qualifyAgent(subject, cluster_host);
  return kind === "host" ? `${subject}, seen by ${cluster_host}` : `${subject} on ${cluster_host}`;
}

/** @param {Entry} entry */
function buildEntry({ key, events: equal }) {
  const first = equal[equal.length - 1];
  const named = equal.toSorted((one, other) => compareNames(formatSubject(one), formatSubject(other)));
  if (!expandedKeys.has(key) && named.length > MAX_NAMED_SUBJECTS) named.length = MAX_NAMED_SUBJECTS - 1;
  const onclick = () => {
    expandedKeys.add(key);
    getElement("timeline").focus({ preventScroll: true });
    requestDraw();
  };
  const more = equal.length - named.length;
  const tone = chooseEventTone(first);
  return h(
    "li",
    { key, class: tone },
    h("time", {}, formatTimeOfDay(first.at)),
    h("b", {}, buildToneIcon(tone), first.kind === "peers" ? first.after : formatState(first.after)),
    h(
      "p",
      { class: "links" },
      named.map(buildSubject),
      more > 0 && h("button", { type: "button", class: "link", onclick }, `and ${formatNumber(more)} more`),
    ),
    h("p", { class: "why" }, first.reason),
  );
}

/** @param {ClusterEvent} event */
function buildSubject(event) {
  const { kind, subject, cluster_host = "" } = event;
  /** @type {Record<string, string | undefined>} */
  const urls = {
    member: buildMemberUrl(qualifyAgent(subject, cluster_host)),
    agent: buildUrl({ view: "tree", agent: qualifyAgent(subject, cluster_host) }),
    actor: buildUrl({ view: "tree", agent: qualifyAgent(subject.replace(/^(agent|actor)\//, ""), cluster_host) }),
    host: buildHostUrl(subject),
    configuration: buildDeployUrl(cluster_host, Number(subject.match(/^configuration (\d+)$/)?.[1])),
  };
  return h(urls[kind] ? "a" : "span", { href: urls[kind] }, formatSubject(event));
}
