// Shows the view that the address names, and the links to the others.

import { buildUrl, getAddress } from "./address.js";
import { listQueuedServices, showCallLog } from "./call_log.js";
import { chooseTone, cluster, isTokenLimited, listFailingActors, qualifyAgent } from "./cluster.js";
import { findUndecidedChange, showConfiguration } from "./deploy.js";
import { getElement, h, render } from "./dom.js";
import { closeEvents, showEvents } from "./events.js";
import { showDeploys } from "./history.js";
import { closeJob, listJobs, showJob } from "./job.js";
import { closeLogs, showLogs } from "./logs.js";
import { closeMember, showMember } from "./member.js";
import { focusRow, showMembers } from "./members.js";
import { buildToneIcon } from "./parts.js";
import { showProblems } from "./problems.js";
import { showGroups, showServices } from "./services.js";
import { showHosts } from "./summary.js";
import { closeTree, showTree } from "./tree.js";

/**
 * @typedef {object} View Its element has the id `NAME-view`.
 * @property {string} name
 * @property {string} title
 * @property {() => void} show Draws it. It is called after each change, and each second.
 * @property {() => void} [close] Ends its requests.
 * @property {() => unknown} [isListed] Whether it has a link at the top. Default: yes.
 * @property {() => import("./cluster.js").Tone | undefined} [getTone] Returns the icon beside that link.
 * @property {string} [searchField] The id of the field that `/` focuses.
 */

/** @type {View[]} */
const VIEWS = [
  { name: "overview", title: "Overview", show: showOverview, searchField: "filter" },
  {
    name: "tree",
    title: "Tree",
    show: showTree,
    close: closeTree,
    getTone: () => (listFailingActors().length ? "bad" : undefined),
  },
  { name: "calls", title: "Calls", show: showCallLog, isListed: () => listQueuedServices().length },
  { name: "logs", title: "Logs", show: showLogs, close: closeLogs, searchField: "grep" },
  { name: "events", title: "Events", show: showEvents, close: closeEvents, searchField: "subjects" },
  {
    name: "deploys",
    title: "Deploys",
    show: showDeploys,
    isListed: () => !isTokenLimited(),
    getTone: () => findUndecidedChange() && "busy",
  },
  {
    name: "job",
    title: "Jobs",
    show: showJob,
    close: closeJob,
    isListed: () => listJobs().length,
    getTone: () => (listJobs().some(({ name }) => chooseTone(name) === "bad") ? "bad" : undefined),
  },
  { name: "member", title: "Member", show: showMember, close: closeMember, isListed: () => false },
];
const [OVERVIEW] = VIEWS;

let currentView = /** @type {View | null} */ (null);
/** The member whose view was shown last, if no other view has been shown since. */
let currentMember = /** @type {string | null} */ (null);
/** The address to which a member's view goes back. */
let returnUrl = "#";
let namesWithSuggestions = /** @type {string[]} */ ([]);

function showOverview() {
  for (const show of [showProblems, showConfiguration, showGroups, showHosts, showMembers, showServices]) show();
}

function chooseView() {
  const address = getAddress();
  const wanted = address.get("view") ?? (address.get("member") && "member");
  return VIEWS.find(({ name }) => name === wanted) ?? OVERVIEW;
}

/** Return the subject of the view for the tab's title; the overview has none. */
export function describeView() {
  const view = chooseView();
  return view === OVERVIEW ? "" : (getAddress().get(view.name) ?? view.title);
}

export function showView() {
  const [view, before, memberBefore] = [chooseView(), currentView, currentMember];
  currentView = view;
  currentMember = view.name === "member" ? getAddress().get("member") : null;
  if (currentMember === null) returnUrl = location.hash || "#";
  if (view !== before) {
    before?.close?.();
    for (const each of VIEWS) getElement(`${each.name}-view`).hidden = each !== view;
  }
  showLinks(view);
  showSuggestions();
  view.show();
  if (!before || (view === before && currentMember === memberBefore)) return;
  scrollTo(0, 0);
  // The focus may have been in the previous view. A screen reader says where it lands.
  if (view === OVERVIEW && memberBefore !== null) focusRow(memberBefore);
  else if (currentMember !== null) getElement("member-name").focus({ preventScroll: true });
  else if (!getElement(`${view.name}-view`).contains(document.activeElement))
    getElement(`${view.name}-view`).focus({ preventScroll: true });
}

/** End the requests of the view, until it is shown again. */
export function closeView() {
  currentView?.close?.();
}

/** Go from a member to the view from which it was opened. */
export function leaveMember() {
  if (currentMember !== null) location.assign(returnUrl);
}

/** Focus the search field of the view, or else that of the overview. */
export function focusSearchField() {
  if (!chooseView().searchField) {
    location.assign("#");
    showView();
  }
  getElement(chooseView().searchField ?? "").focus();
}

/** @param {View} current */
function showLinks(current) {
  const listed = VIEWS.filter((each) => each.isListed?.() ?? true);
  render(
    getElement("views"),
    listed.map((each) => {
      const href = buildUrl({ view: each !== OVERVIEW && each.name });
      const tone = each.getTone?.();
      return h(
        "a",
        { key: each.name, href, "aria-current": each === current && "page" },
        tone && buildToneIcon(tone),
        each.title,
      );
    }),
  );
}

/** Offer the agents and members in the fields that take their names. */
function showSuggestions() {
  if (namesWithSuggestions === cluster.names) return;
  namesWithSuggestions = cluster.names;
  const members = cluster.names.flatMap((name) => cluster.members.get(name) ?? []);
  const names = new Set([
    ...members.map(({ agent }) => agent),
    ...members.map(({ agent, cluster_host }) => qualifyAgent(agent, cluster_host)),
    ...cluster.names,
  ]);
  render(
    getElement("selectors"),
    Array.from(names, (value) => h("option", { key: value, value })),
  );
}

getElement("leave-member").addEventListener("click", leaveMember);
