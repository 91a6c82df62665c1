// The state at a glance: the verdict, the problems, and the hosts with a square for each member.

import { buildActionButton, sendChange } from "./actions.js";
import { chooseTone, cluster, JOB_STATES, selectMembers } from "./cluster.js";
import { getElement, h, render } from "./dom.js";
import { buildMemberLink, buildMemberUrl, buildToneIcon, highlightCommands } from "./parts.js";
import { escapeUnprintable, formatCount, formatNumber, formatState, formatTime } from "./text.js";

/** @typedef {import("./cluster.js").Tone} Tone */

const MAX_LINKS = 4;
const MAX_RECENT_FAILURES = 20;
/** The largest number of members on a host at which the squares have their full size. */
const FEW_MEMBERS = 24;
/** @type {Record<string, Tone>} */
const TONES = { error: "bad", warning: "warn", note: "idle" };

/** @returns {[Tone, string]} */
function computeVerdict() {
  if (cluster.disconnectedSince !== null) {
    return ["bad", `The API does not answer. This is the state of ${formatTime(cluster.disconnectedSince)}.`];
  }
  const all = cluster.members.size;
  const failing = selectMembers((_, name) => chooseTone(name) === "bad").length;
  const silent = cluster.hosts.filter((host) => !host.is_current).map((host) => host.name);
  const errors = [
    silent.length === 1 && `${silent[0] ? `Host ${silent[0]}` : "The cluster"} does not answer`,
    silent.length > 1 && `${silent.length} hosts do not answer`,
    failing && `${formatNumber(failing)} of ${formatCount(all, "member")} ${failing === 1 ? "is" : "are"} failing`,
  ].filter(Boolean);
  if (errors.length) return ["bad", errors.join(", ")];
  const serving = selectMembers((member) => member.state === "serving").length;
  const warnings = cluster.problems.filter((each) => each.severity === "warning").length;
  const services = selectMembers((member) => !JOB_STATES.has(member.state)).length;
  const some = `${formatNumber(serving)} of ${formatCount(services, "member")} ${serving === 1 ? "is" : "are"} serving`;
  const text = serving === services && services > 1 ? `All ${formatNumber(services)} members are serving` : some;
  return warnings ? ["warn", `${text}, with ${formatCount(warnings, "warning")}`] : [serving ? "ok" : "idle", text];
}

/** Show the verdict at the top, and in the tab. */
export function showVerdict() {
  const [tone, text] = computeVerdict();
  render(getElement("name"), cluster.name);
  render(getElement("verdict"), buildToneIcon(tone), h("span", {}, text));
  getElement("top").className = tone;
  document.title = escapeUnprintable(tone === "bad" ? `${text} · ${cluster.name}` : `${cluster.name} · quaestor`);
  const icon = `page/icon-${tone === "bad" ? "bad" : "ok"}.svg`;
  if (getElement("icon").getAttribute("href") !== icon) getElement("icon").setAttribute("href", icon);
}

export function showProblems() {
  const recentFailures = selectMembers((_, name) => chooseTone(name) === "warn" && !cluster.problemsByMember.has(name));
  recentFailures.sort(
    (one, other) => Date.parse(other.member.failed_at ?? "") - Date.parse(one.member.failed_at ?? ""),
  );
  const hasNoProblem = !cluster.problems.length && !recentFailures.length;
  render(
    getElement("problems"),
    hasNoProblem && h("p", { class: "empty" }, "None. No member has failed in the last hour."),
    cluster.problems.length > 0 && h("ul", { key: "now" }, cluster.problems.map(buildProblem)),
    recentFailures.length > 0 && [
      h("h3", { key: "title" }, `Failed in the last hour, and restarted: ${formatNumber(recentFailures.length)}`),
      h("ul", { key: "lately" }, recentFailures.slice(0, MAX_RECENT_FAILURES).map(buildRecentFailure)),
    ],
  );
}

/**
 * @param {import("./cluster.js").Problem} each
 * @param {number} index
 */
function buildProblem(each, index) {
  const { members } = each;
  const subject = members.length > 1 ? formatCount(members.length, "member") : members[0];
  const start = () => sendChange(`Start ${subject}`, "start", { select: members });
  return h(
    "li",
    { key: members[0] ?? index, class: "problem" },
    buildToneIcon(TONES[each.severity]),
    h(
      "div",
      {},
      h("p", { class: each.why && "title" }, highlightCommands(each.title)),
      each.why && h("p", { class: "reason" }, each.why),
      each.remedy && h("p", { class: "muted" }, highlightCommands(each.remedy)),
      members.length > 0 &&
        h(
          "p",
          { key: "links", class: "links" },
          members.slice(0, MAX_LINKS).map((name) => buildMemberLink(name, { key: name })),
          each.is_given_up && buildActionButton("Start again", start),
        ),
    ),
  );
}

/** @param {{name: string, member: import("./cluster.js").Member}} entry */
function buildRecentFailure({ name, member }) {
  return h(
    "li",
    { key: name, class: "problem" },
    buildToneIcon("warn"),
    h(
      "div",
      {},
      h(
        "p",
        { class: "line" },
        buildMemberLink(name),
        h("span", { class: "muted" }, formatTime(member.failed_at ?? 0)),
      ),
      h("p", { class: "reason" }, member.last_failure),
    ),
  );
}

export function showHosts() {
  const lists = cluster.hosts.map((host) => selectMembers((member) => member.cluster_host === host.name));
  getElement("hosts").classList.toggle("dense", Math.max(...lists.map((each) => each.length)) > FEW_MEMBERS);
  render(
    getElement("hosts"),
    cluster.hosts.map((host, index) => buildHostCard(host, lists[index])),
  );
}

/**
 * @param {import("./cluster.js").Host} host
 * @param {ReturnType<typeof selectMembers>} members
 */
function buildHostCard(host, members) {
  const serving = members.filter(({ member }) => member.state === "serving").length;
  const services = members.filter(({ member }) => !JOB_STATES.has(member.state)).length;
  const silentState = host.state === "lost" || host.state === "awaited" ? host.state : "does not answer";
  /** @type {(label: string, value: number | null) => import("./dom.js").View} */
  const buildUsage = (label, value) =>
    h("span", {}, `${label} `, h("b", {}, value === null ? "–" : `${formatNumber(value)}%`));
  return h(
    "div",
    { key: host.name, class: host.is_current ? "host panel" : "host panel silent" },
    h(
      "div",
      { class: "line" },
      h("h2", { class: "cut" }, host.name || "Host"),
      h("span", { class: "state" }, host.is_current ? `${serving}/${services} serving` : silentState),
      host.is_current &&
        h(
          "span",
          { class: "figures" },
          host.is_measured
            ? [buildUsage("CPU", host.cpu_percent), buildUsage("Memory", host.memory_percent)]
            : "not measured",
        ),
    ),
    // The table of members says the same to keyboards and screen readers.
    h(
      "div",
      { class: "map", "aria-hidden": "true" },
      members.map(({ name, member }) =>
        h("span", {
          key: name,
          class: `cell ${chooseTone(name)}`,
          title: `${name}: ${formatState(member.state)}`,
          onclick: () => location.assign(buildMemberUrl(name)),
        }),
      ),
    ),
  );
}
