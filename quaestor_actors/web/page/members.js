// The table of members: those with a problem first. The arrow keys move within it.

import { cluster, membersWhere, shownState, toneOf, usageOf } from "./cluster.js";
import { byId, h, render } from "./dom.js";
import { addressOf, errorsCell, loadBar, mark, memberLink, openMember } from "./parts.js";
import { age, byName, decimal, mebibytes, NOTHING, words } from "./text.js";

/**
 * @typedef {{name: string, member: import("./cluster.js").Member}} Row
 * @typedef {{id: string, title: string, isNumber?: boolean, value?: (row: Row) => number | string}} Column
 * @typedef {[name: string, member: Row["member"], usage: ReturnType<typeof usageOf>, tone: ReturnType<typeof toneOf>,
 *   since: string, reason: string, hasHosts: boolean, hasErrors: boolean, isOpen: boolean,
 *   isCurrent: boolean]} Facts Everything in a row.
 */

/** After a move of the pointer or a key, the rows keep their places for so long. */
const HOLD_MS = 2500;
/** Members that restart on purpose keep their places. */
const RANKS = { bad: 0, unknown: 1, warn: 2, idle: 3, busy: 4, ok: 4 };
/** @type {Record<string, number>} */
const STEPS = { ArrowDown: 1, ArrowUp: -1, PageDown: 10, PageUp: -10, End: Infinity, Home: -Infinity };

/** @type {Column[]} Each value sorts the most telling rows first. */
const COLUMNS = [
  { id: "member", title: "Member", value: () => 0 },
  { id: "host", title: "Host", value: ({ member }) => member.cluster_host },
  { id: "state", title: "State", value: ({ name, member }) => RANKS[member.state === "done" ? "ok" : toneOf(name)] },
  {
    id: "since",
    title: "For",
    isNumber: true,
    value: ({ name, member }) => -Date.parse(shownState(name, member).since),
  },
  { id: "restarts", title: "Restarts", isNumber: true, value: ({ member }) => -member.restarts },
  { id: "cpu", title: "CPU %", isNumber: true, value: ({ name }) => -(usageOf(name)?.cpu_percent ?? -1) },
  {
    id: "memory",
    title: "Memory",
    isNumber: true,
    value: ({ name }) => -(usageOf(name)?.memory_bytes ?? -1),
  },
  { id: "load", title: "Load", isNumber: true, value: ({ name }) => -(usageOf(name)?.load ?? -1) },
  { id: "errors", title: "Errors", isNumber: true, value: ({ name }) => -(usageOf(name)?.error_rate ?? -1) },
  { id: "why", title: "Why" },
];

const pane = byId("members");
const filter = /** @type {HTMLInputElement} */ (byId("filter"));
let sortedBy = COLUMNS[2];
let heldUntil = 0;
/** The place of each row. */
let places = /** @type {Map<string, number>} */ (new Map());
/** The one row that Tab reaches. */
let current = "";
/** @type {WeakMap<Row["member"], {facts: Facts, view: import("./dom.js").View}>} */
const drawn = new WeakMap();

export function showMembers() {
  const rows = sorted(filtered());
  places = new Map(rows.map(({ name }, place) => [name, place]));
  if (!places.has(current) || !pane.contains(document.activeElement)) {
    current = places.has(openMember() ?? "") ? (openMember() ?? "") : (rows[0]?.name ?? "");
  }
  const hasHosts = cluster.hosts.length > 1;
  const hasErrors = cluster.names.some((name) => usageOf(name)?.error_rate);
  const columns = COLUMNS.filter(({ id }) => (hasHosts || id !== "host") && (hasErrors || id !== "errors"));
  const open = openMember();
  render(byId("counts"), counts(rows));
  render(
    pane,
    h(
      "table",
      { class: "rows", "aria-labelledby": "members-title" },
      h("thead", {}, h("tr", {}, columns.map(heading))),
      h(
        "tbody",
        {},
        rows.map((each) => row(each, hasHosts, hasErrors, each.name === open)),
      ),
    ),
    !rows.length && h("p", { class: "empty" }, filter.value ? "No member matches the filter." : "There is no member."),
  );
}

/**
 * Move the focus to the row of a member, or to the filter if it has none.
 * @param {string} name
 */
export function focusRow(name) {
  (pane.querySelectorAll("a")[places.get(name) ?? -1] ?? filter).focus();
}

function filtered() {
  const wanted = filter.value.toLowerCase().split(/\s+/).filter(Boolean);
  return membersWhere((member, name) =>
    wanted.every((word) =>
      `${name} ${words(shownState(name, member).state)} ${why(name, member)}`.toLowerCase().includes(word),
    ),
  );
}

/** @param {Row[]} rows In the order of their names, which decides among equals. */
function sorted(rows) {
  const held = (/** @type {Row} */ { name }) => places.get(name) ?? places.size;
  const value = performance.now() < heldUntil ? held : (sortedBy.value ?? held);
  return rows
    .map((each) => ({ each, by: value(each) }))
    .sort(({ by: one }, { by: other }) => (typeof one === "number" ? one - Number(other) : byName(one, String(other))))
    .map(({ each }) => each);
}

/** @param {Row[]} rows */
function counts(rows) {
  /** @type {Map<string, number>} */
  const found = new Map();
  for (const { name, member } of rows) {
    const { state } = shownState(name, member);
    found.set(state, (found.get(state) ?? 0) + 1);
  }
  const inOrder = [...found].sort(
    ([one], [other]) => Number(other === "serving") - Number(one === "serving") || byName(one, other),
  );
  return inOrder.map(([state, count]) => `${decimal(count)} ${words(state)}`).join(", ");
}

/** @param {Column} column */
function heading(column) {
  const onclick = () => {
    [sortedBy, heldUntil] = [column, 0];
    showMembers();
  };
  const order = column.isNumber && column.id !== "since" ? "descending" : "ascending";
  // The open member covers these, so the focus must not go there.
  const tabindex = column.isNumber && openMember() !== null && -1;
  return h(
    "th",
    {
      scope: "col",
      class: `${column.id}${column.isNumber ? " number" : ""}`,
      "aria-sort": column === sortedBy && order,
    },
    column.value ? h("button", { type: "button", onclick, tabindex }, column.title) : column.title,
  );
}

/**
 * Return the reason that is worth reading; a member that is well has none.
 * @param {string} name
 * @param {import("./cluster.js").Member} member
 */
function why(name, member) {
  const tone = toneOf(name);
  if (tone === "ok") return "";
  return cluster.problemOf.get(name)?.why ?? (tone === "warn" ? member.last_failure : member.reason);
}

/**
 * Return a row; the same view as last time if nothing in it has changed, which `render` then skips.
 * @param {Row} entry
 * @param {boolean} hasHosts
 * @param {boolean} hasErrors
 * @param {boolean} isOpen
 */
function row({ name, member }, hasHosts, hasErrors, isOpen) {
  const tone = toneOf(name);
  const lasted = age(shownState(name, member).since);
  // Hundreds of members start together, and their seconds would make the table flicker.
  const since = tone === "ok" ? lasted.replace(/^\d+ s$/, "< 1 min") : lasted;
  /** @type {Facts} */
  const facts = [
    name,
    member,
    usageOf(name),
    tone,
    since,
    why(name, member),
    hasHosts,
    hasErrors,
    isOpen,
    name === current,
  ];
  const last = drawn.get(member);
  if (last?.facts.every((each, place) => each === facts[place])) return last.view;
  const view = rowOf(facts);
  drawn.set(member, { facts, view });
  return view;
}

/** @param {Facts} facts */
function rowOf([name, member, usage, tone, since, reason, hasHosts, hasErrors, isOpen, isCurrent]) {
  const onclick = () => getSelection()?.isCollapsed && location.assign(addressOf(name));
  const onfocus = () => {
    current = name;
  };
  const tag = member.is_changed && h("span", { class: "tag", title: "It has the new configuration" }, "new");
  const memory = usage && [mebibytes(usage.memory_bytes), h("span", { class: "muted" }, " MiB")];
  const link = { tabindex: isCurrent ? 0 : -1, "aria-current": isOpen && "true", onfocus };
  return h(
    "tr",
    { key: name, class: isOpen ? `${tone} open` : tone, onclick },
    h("th", { scope: "row", class: "member" }, memberLink(name, link, member.member), tag),
    hasHosts && h("td", { class: "host" }, member.cluster_host),
    h("td", { class: "state" }, mark(tone), words(shownState(name, member).state)),
    h("td", { class: "since number" }, since),
    h("td", { class: member.restarts ? "restarts number" : "restarts number muted" }, decimal(member.restarts)),
    h("td", { class: "cpu number" }, decimal(usage?.cpu_percent, 1)),
    h("td", { class: "memory number" }, memory ?? NOTHING),
    h("td", { class: "load number" }, loadBar(usage?.load)),
    hasErrors && errorsCell(usage?.error_rate),
    h("td", { class: "why", title: reason || null }, reason),
  );
}

function hold() {
  heldUntil = performance.now() + HOLD_MS;
}

pane.addEventListener("pointermove", hold);
pane.addEventListener("pointerdown", hold);
pane.addEventListener("keydown", (event) => {
  if (!(event.key in STEPS && event.target instanceof HTMLAnchorElement)) return;
  event.preventDefault();
  hold();
  const place = Math.max(0, Math.min(places.size - 1, (places.get(current) ?? 0) + STEPS[event.key]));
  focusRow([...places.keys()][place]);
  showMembers();
});
filter.addEventListener("input", () => {
  heldUntil = 0;
  showMembers();
});
filter.addEventListener("keydown", (event) => {
  if (event.key !== "ArrowDown" && event.key !== "Enter") return;
  event.preventDefault();
  focusRow([...places.keys()][0]);
});
