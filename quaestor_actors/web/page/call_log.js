// Lists single calls: those that run or wait now, the slowest ones, and those that have failed.

import { buildUrl, getAddress } from "./address.js";
import { cluster } from "./cluster.js";
import { getElement, h, render } from "./dom.js";
import { FetchedDocument } from "./fetched.js";
import { buildMemberLink } from "./parts.js";
import { escapeUnprintable, formatNumber, formatState, formatTimeOfDay, getServerTime, MISSING_VALUE } from "./text.js";

/**
 * @typedef {{at: string, id: string, service: string, state: string, result: string | null, caller: string,
 *   method: string, member: string | null, address: string | null, wait_s: number, work_s: number,
 *   waits_for: string | null, reason: string | null, is_stored: boolean}} Call
 * @typedef {{title: string, empty: string, values: import("./api.js").Values, intervalMs: number,
 *   fetched: FetchedDocument}} CallList
 */

const MAX_CALLS = 50;
/** @type {CallList[]} A search of the log reads its whole period, so those lists are fetched less often. */
const LISTS = [
  {
    title: "Running and waiting",
    empty: "No call runs or waits.",
    values: { result: ["running", "given_up", "waiting"] },
    intervalMs: 1000,
    fetched: new FetchedDocument(),
  },
  {
    title: "Slowest of the last 10 minutes",
    empty: "No call has ended in the last 10 minutes.",
    values: { slowest: true, since: "10m" },
    intervalMs: 10_000,
    fetched: new FetchedDocument(),
  },
  {
    title: "Failed in the last hour",
    empty: "No call has failed, expired or been refused in the last hour.",
    values: { result: ["failed", "expired_running", "expired_waiting", "refused"], since: "1h" },
    intervalMs: 5000,
    fetched: new FetchedDocument(),
  },
];
const COLUMNS = [
  ["time", "Time"],
  ["outcome", "Result"],
  ["seconds number", "Wait, s"],
  ["seconds number", "Work, s"],
  ["label", "Service"],
  ["label place", "Member"],
  ["words", "Method"],
  ["words caller", "Caller"],
  ["words", "ID"],
];

/** Only a queue records calls. */
export function listQueuedServices() {
  return cluster.services.filter(({ waiting }) => waiting !== null).map(({ service }) => service);
}

export function showCallLog() {
  const chosen = getAddress().get("service");
  render(
    getElement("call-services"),
    [null, ...listQueuedServices()].map((service) => {
      const href = buildUrl({ view: "calls", service });
      return h("a", { key: service ?? "", href, "aria-current": service === chosen && "true" }, service ?? "All");
    }),
  );
  for (const { fetched, values, intervalMs } of cluster.disconnectedSince === null ? LISTS : []) {
    const version = String(Math.floor(getServerTime() / intervalMs));
    fetched.refresh("call-log", { ...values, service: chosen, lines: MAX_CALLS }, version);
  }
  const remarks = new Set(LISTS.flatMap(({ fetched }) => fetched.error || (fetched.document?.remarks ?? [])));
  render(
    getElement("call-remarks"),
    Array.from(remarks, (text) => h("p", { key: text }, text)),
  );
  render(getElement("call-lists"), LISTS.map(buildList));
}

/** @param {CallList} list */
function buildList({ title, empty, fetched }) {
  /** @type {Call[]} */
  const calls = fetched.document?.calls ?? [];
  const ended = calls.filter(({ state }) => state === "ended").reverse();
  // The live calls have a list of their own.
  const shown = title === LISTS[0].title ? calls : ended;
  const headings = COLUMNS.map(([kind, text]) => h("th", { scope: "col", class: kind }, text));
  const table = h(
    "table",
    { class: "rows" },
    h("thead", {}, h("tr", {}, headings)),
    h("tbody", {}, shown.map(buildRow)),
  );
  return h(
    "section",
    { key: title, class: "panel" },
    h("div", { class: "head" }, h("h2", {}, title)),
    shown.length
      ? h("div", { key: "calls", class: "scroll", tabindex: "0", role: "group", "aria-label": title }, table)
      : !fetched.error && h("p", { key: "empty", class: "empty" }, fetched.document ? empty : "Searching…"),
  );
}

/** @param {Call} call */
function buildRow(call) {
  const cells = [
    formatTimeOfDay(call.at),
    formatState(call.state === "ended" ? (call.result ?? "") : call.state) + (call.is_stored ? " (stored)" : ""),
    formatNumber(call.wait_s, 2),
    formatNumber(call.work_s, 2),
    call.service,
    call.member ? buildMemberLink(call.member) : (call.reason ?? call.waits_for ?? call.address ?? MISSING_VALUE),
    ...[call.method, call.caller, call.id].map((text) => h("bdi", {}, escapeUnprintable(text) || MISSING_VALUE)),
  ];
  return h(
    "tr",
    {},
    cells.map((cell, index) => h("td", { class: COLUMNS[index][0] }, cell)),
  );
}
