// The table of members: those with a problem first. The arrow keys move within it.

import { buildMemberUrl } from "./address.js";
import { chooseTone, cluster, getDisplayState, getUsage, selectMembers } from "./cluster.js";
import { countMembers, formatAllCounts } from "./counts.js";
import { getElement, h, measureWidestText, render } from "./dom.js";
import { buildErrorsCell, buildLoadBar, buildMemberLink, buildToneIcon, explainState } from "./parts.js";
import { listExplainedMembers } from "./problems.js";
import { compareNames, formatAge, formatMebibytes, formatNumber, formatState, MISSING_VALUE } from "./text.js";

/**
 * @typedef {{name: string, member: import("./cluster.js").Member}} Row
 * @typedef {{id: string, title: string, isNumber?: boolean, value?: (row: Row) => number | string}} Column
 * @typedef {[name: string, member: Row["member"], usage: ReturnType<typeof getUsage>,
 *   tone: ReturnType<typeof chooseTone>, since: string, reason: string | null, columnIds: string,
 *   isCurrent: boolean]} Facts All values that a row shows. The reason is null if the panel of problems has it.
 */

/** The time for which the rows keep their order after a move of the pointer or an arrow key. */
const FREEZE_ORDER_MS = 2500;
/** The sort order of tones. `busy` equals `ok`, so that members that restart on purpose keep their places. */
const RANKS_BY_TONE = { bad: 0, unknown: 1, warn: 2, idle: 3, busy: 4, ok: 4 };
/** @type {Record<string, number>} */
const ROW_STEPS_BY_KEY = { ArrowDown: 1, ArrowUp: -1, PageDown: 10, PageUp: -10, End: Infinity, Home: -Infinity };

/** @type {Column[]} Each value sorts the most important rows first. */
const COLUMNS = [
  { id: "member", title: "Member", value: () => 0 },
  { id: "host", title: "Host", value: ({ member }) => member.cluster_host },
  {
    id: "state",
    title: "State",
    value: ({ name, member }) => RANKS_BY_TONE[isAtRest(name, member) ? "ok" : chooseTone(name)],
  },
  {
    id: "since",
    title: "For",
    isNumber: true,
    value: ({ name, member }) => -Date.parse(getDisplayState(name, member).since),
  },
  { id: "restarts", title: "Restarts", isNumber: true, value: ({ member }) => -member.restarts },
  { id: "cpu", title: "CPU %", isNumber: true, value: ({ name }) => -(getUsage(name)?.cpu_percent ?? -1) },
  {
    id: "memory",
    title: "Memory",
    isNumber: true,
    value: ({ name }) => -(getUsage(name)?.memory_bytes ?? -1),
  },
  { id: "load", title: "Load", isNumber: true, value: ({ name }) => -(getUsage(name)?.load ?? -1) },
  { id: "errors", title: "Errors", isNumber: true, value: ({ name }) => -(getUsage(name)?.error_rate ?? -1) },
  { id: "why", title: "Why" },
];

const pane = getElement("members");
const filter = /** @type {HTMLInputElement} */ (getElement("filter"));
let sortColumn = COLUMNS[2];
let orderFrozenUntil = 0;
/** The index of each member's row. */
let indexesByName = /** @type {Map<string, number>} */ (new Map());
/** The member of the only row that Tab reaches. */
let tabStopName = "";
let measuredNames = /** @type {string[]} */ ([]);
/** @type {WeakMap<Row["member"], {facts: Facts, view: import("./dom.js").View}>} */
const rowCache = new WeakMap();

export function showMembers() {
  const rows = sortRows(filterRows());
  indexesByName = new Map(rows.map(({ name }, index) => [name, index]));
  if (!indexesByName.has(tabStopName) || !pane.contains(document.activeElement)) tabStopName = rows[0]?.name ?? "";
  const emptyColumns = [
    cluster.hosts.length < 2 && "host",
    !cluster.locations.size && "load",
    !cluster.names.some((name) => getUsage(name)?.error_rate) && "errors",
  ];
  const columns = COLUMNS.filter(({ id }) => !emptyColumns.includes(id));
  const columnIds = columns.map(({ id }) => id).join(" ");
  fitColumnsToNames();
  const explained = listExplainedMembers();
  getElement("members-panel").style.setProperty("--rows", String(cluster.members.size + 1));
  render(getElement("counts"), formatAllCounts(countMembers(rows)));
  render(
    pane,
    h(
      "table",
      { class: "rows", "aria-labelledby": "members-title" },
      h("thead", {}, h("tr", {}, columns.map(buildHeading))),
      h(
        "tbody",
        {},
        rows.map((each) => getRowView(each, columnIds, explained.has(each.name))),
      ),
    ),
    !rows.length && h("p", { class: "empty" }, filter.value ? "No member matches the filter." : "There is no member."),
  );
}

/** Make the columns for members and hosts as wide as their longest names. */
function fitColumnsToNames() {
  if (measuredNames === cluster.names) return;
  measuredNames = cluster.names;
  const members = new Set(Array.from(cluster.members.values(), (each) => each.member));
  const hosts = cluster.hosts.map((each) => each.name);
  pane.style.setProperty("--member", `${measureWidestText(pane, members)}px`);
  pane.style.setProperty("--host", `${measureWidestText(pane, hosts)}px`);
}

/**
 * Move the focus to the row of a member, or to the filter if it has none.
 * @param {string} name
 */
export function focusRow(name) {
  (pane.querySelectorAll("a")[indexesByName.get(name) ?? -1] ?? filter).focus();
}

/**
 * Return whether a member does not run, and nothing is wrong with that.
 * @param {string} name
 * @param {Row["member"]} member
 */
function isAtRest(name, member) {
  return ["done", "idle"].includes(getDisplayState(name, member).state);
}

function filterRows() {
  const terms = filter.value.toLowerCase().split(/\s+/).filter(Boolean);
  return selectMembers((member, name) =>
    terms.every((word) =>
      `${name} ${formatState(getDisplayState(name, member).state)} ${explainState(name, member)}`
        .toLowerCase()
        .includes(word),
    ),
  );
}

/** @param {Row[]} rows In the order of their names, which decides among equals. */
function sortRows(rows) {
  const getFrozenIndex = (/** @type {Row} */ { name }) => indexesByName.get(name) ?? indexesByName.size;
  const value = performance.now() < orderFrozenUntil ? getFrozenIndex : (sortColumn.value ?? getFrozenIndex);
  return rows
    .map((each) => ({ each, by: value(each) }))
    .sort(({ by: one }, { by: other }) =>
      typeof one === "number" ? one - Number(other) : compareNames(one, String(other)),
    )
    .map(({ each }) => each);
}

/** @param {Column} column */
function buildHeading(column) {
  const onclick = () => {
    [sortColumn, orderFrozenUntil] = [column, 0];
    showMembers();
  };
  const order = column.isNumber && column.id !== "since" ? "descending" : "ascending";
  return h(
    "th",
    {
      scope: "col",
      class: `${column.id}${column.isNumber ? " number" : ""}`,
      "aria-sort": column === sortColumn && order,
    },
    column.value ? h("button", { type: "button", onclick }, column.title) : column.title,
  );
}

/**
 * Return a row; the same view as last time if nothing in it has changed, which `render` then skips.
 * @param {Row} entry
 * @param {string} columnIds
 * @param {boolean} isExplained
 */
function getRowView({ name, member }, columnIds, isExplained) {
  const tone = chooseTone(name);
  const duration = formatAge(getDisplayState(name, member).since);
  // Hundreds of members start together, and their seconds would make the table flicker.
  const since = tone === "ok" ? duration.replace(/^\d+ s$/, "< 1 min") : duration;
  /** @type {Facts} */
  const facts = [
    name,
    member,
    getUsage(name),
    tone,
    since,
    isExplained ? null : explainState(name, member),
    columnIds,
    name === tabStopName,
  ];
  const last = rowCache.get(member);
  if (last?.facts.every((each, index) => each === facts[index])) return last.view;
  const view = buildRow(facts);
  rowCache.set(member, { facts, view });
  return view;
}

/** @param {Facts} facts */
function buildRow([name, member, usage, tone, since, reason, columnIds, isCurrent]) {
  const onclick = () => getSelection()?.isCollapsed && location.assign(buildMemberUrl(name));
  const onfocus = () => {
    tabStopName = name;
  };
  const tag = member.is_changed && h("span", { class: "tag", title: "It has the new configuration" }, "new");
  const memory = usage && [formatMebibytes(usage.memory_bytes), h("span", { class: "muted" }, " MiB")];
  const link = { tabindex: isCurrent ? 0 : -1, onfocus };
  return h(
    "tr",
    { key: name, class: tone, onclick },
    h("th", { scope: "row", class: "member" }, buildMemberLink(name, link, member.member), tag),
    columnIds.includes("host") && h("td", { class: "host" }, member.cluster_host),
    h("td", { class: "state" }, buildToneIcon(tone), formatState(getDisplayState(name, member).state)),
    h("td", { class: "since number" }, since),
    h("td", { class: member.restarts ? "restarts number" : "restarts number muted" }, formatNumber(member.restarts)),
    h("td", { class: "cpu number" }, formatNumber(usage?.cpu_percent, 1)),
    h("td", { class: "memory number" }, memory ?? MISSING_VALUE),
    columnIds.includes("load") && h("td", { class: "load number" }, buildLoadBar(usage?.load)),
    columnIds.includes("errors") && buildErrorsCell(usage?.error_rate),
    h("td", { class: reason === null ? "why muted" : "why" }, reason ?? "see Problems"),
  );
}

function freezeOrder() {
  orderFrozenUntil = performance.now() + FREEZE_ORDER_MS;
}

pane.addEventListener("pointermove", freezeOrder);
pane.addEventListener("pointerdown", freezeOrder);
pane.addEventListener("keydown", (event) => {
  if (!(event.key in ROW_STEPS_BY_KEY && event.target instanceof HTMLAnchorElement)) return;
  event.preventDefault();
  freezeOrder();
  const index = Math.max(
    0,
    Math.min(indexesByName.size - 1, (indexesByName.get(tabStopName) ?? 0) + ROW_STEPS_BY_KEY[event.key]),
  );
  focusRow([...indexesByName.keys()][index]);
  showMembers();
});
filter.addEventListener("input", () => {
  orderFrozenUntil = 0;
  showMembers();
});
filter.addEventListener("keydown", (event) => {
  if (event.key !== "ArrowDown" && event.key !== "Enter") return;
  event.preventDefault();
  focusRow([...indexesByName.keys()][0]);
});
