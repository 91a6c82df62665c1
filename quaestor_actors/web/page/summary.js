// The state at a glance: the verdict, the problems, and the hosts with a square for each member.

import { actionButton, send } from "./actions.js";
import { cluster, membersWhere, OF_JOBS, toneOf } from "./cluster.js";
import { byId, h, render } from "./dom.js";
import { addressOf, mark, memberLink, withCommands } from "./parts.js";
import { clockTime, counted, decimal, printable, words } from "./text.js";

/** @typedef {import("./cluster.js").Tone} Tone */

const MOST_LINKS = 4;
const MOST_LATELY = 20;
/** With more members on a host, the squares are smaller. */
const FEW_MEMBERS = 24;
/** @type {Record<string, Tone>} */
const TONES = { error: "bad", warning: "warn", note: "idle" };

/** @returns {[Tone, string]} */
function verdict() {
  if (cluster.awaySince !== null) {
    return ["bad", `The API does not answer. This is the state of ${clockTime(cluster.awaySince)}.`];
  }
  const all = cluster.members.size;
  const failing = membersWhere((_, name) => toneOf(name) === "bad").length;
  const silent = cluster.hosts.filter((host) => !host.is_current).map((host) => host.name);
  const errors = [
    silent.length === 1 && `${silent[0] ? `Host ${silent[0]}` : "The cluster"} does not answer`,
    silent.length > 1 && `${silent.length} hosts do not answer`,
    failing && `${decimal(failing)} of ${counted(all, "member")} ${failing === 1 ? "is" : "are"} failing`,
  ].filter(Boolean);
  if (errors.length) return ["bad", errors.join(", ")];
  const serving = membersWhere((member) => member.state === "serving").length;
  const warnings = cluster.problems.filter((each) => each.severity === "warning").length;
  const services = membersWhere((member) => !OF_JOBS.has(member.state)).length;
  const some = `${decimal(serving)} of ${counted(services, "member")} ${serving === 1 ? "is" : "are"} serving`;
  const text = serving === services && services > 1 ? `All ${decimal(services)} members are serving` : some;
  return warnings ? ["warn", `${text}, with ${counted(warnings, "warning")}`] : [serving ? "ok" : "idle", text];
}

/** Show the verdict at the top, and in the tab. */
export function showVerdict() {
  const [tone, text] = verdict();
  render(byId("name"), cluster.name);
  render(byId("verdict"), mark(tone), h("span", {}, text));
  byId("top").className = tone;
  document.title = printable(tone === "bad" ? `${text} · ${cluster.name}` : `${cluster.name} · quaestor`);
  const icon = `page/icon-${tone === "bad" ? "bad" : "ok"}.svg`;
  if (byId("icon").getAttribute("href") !== icon) byId("icon").setAttribute("href", icon);
}

export function showProblems() {
  const lately = membersWhere((_, name) => toneOf(name) === "warn" && !cluster.problemOf.has(name));
  lately.sort((one, other) => Date.parse(other.member.failed_at ?? "") - Date.parse(one.member.failed_at ?? ""));
  const isCalm = !cluster.problems.length && !lately.length;
  render(
    byId("problems"),
    isCalm && h("p", { class: "empty" }, "None. No member has failed in the last hour."),
    cluster.problems.length > 0 && h("ul", { key: "now" }, cluster.problems.map(problem)),
    lately.length > 0 && [
      h("h3", { key: "title" }, `Failed in the last hour, and restarted: ${decimal(lately.length)}`),
      h("ul", { key: "lately" }, lately.slice(0, MOST_LATELY).map(recovered)),
    ],
  );
}

/**
 * @param {import("./cluster.js").Problem} each
 * @param {number} place
 */
function problem(each, place) {
  const { members } = each;
  const subject = members.length > 1 ? counted(members.length, "member") : members[0];
  const start = () => send(`Start ${subject}`, "start", { select: members });
  return h(
    "li",
    { key: members[0] ?? place, class: "problem" },
    mark(TONES[each.severity]),
    h(
      "div",
      {},
      h("p", { class: each.why && "title" }, withCommands(each.title)),
      each.why && h("p", { class: "reason" }, each.why),
      each.remedy && h("p", { class: "muted" }, withCommands(each.remedy)),
      members.length > 0 &&
        h(
          "p",
          { key: "links", class: "links" },
          members.slice(0, MOST_LINKS).map((name) => memberLink(name, { key: name })),
          each.is_given_up && actionButton("Start again", start),
        ),
    ),
  );
}

/** @param {{name: string, member: import("./cluster.js").Member}} entry */
function recovered({ name, member }) {
  return h(
    "li",
    { key: name, class: "problem" },
    mark("warn"),
    h(
      "div",
      {},
      h("p", { class: "line" }, memberLink(name), h("span", { class: "muted" }, clockTime(member.failed_at ?? 0))),
      h("p", { class: "reason" }, member.last_failure),
    ),
  );
}

export function showHosts() {
  const lists = cluster.hosts.map((host) => membersWhere((member) => member.cluster_host === host.name));
  byId("hosts").classList.toggle("dense", Math.max(...lists.map((each) => each.length)) > FEW_MEMBERS);
  render(
    byId("hosts"),
    cluster.hosts.map((host, place) => hostCard(host, lists[place])),
  );
}

/**
 * @param {import("./cluster.js").Host} host
 * @param {ReturnType<typeof membersWhere>} members
 */
function hostCard(host, members) {
  const serving = members.filter(({ member }) => member.state === "serving").length;
  const services = members.filter(({ member }) => !OF_JOBS.has(member.state)).length;
  const silence = host.state === "lost" || host.state === "awaited" ? host.state : "does not answer";
  /** @type {(label: string, value: number | null) => import("./dom.js").View} */
  const share = (label, value) => h("span", {}, `${label} `, h("b", {}, value === null ? "–" : `${decimal(value)}%`));
  return h(
    "div",
    { key: host.name, class: host.is_current ? "host panel" : "host panel silent" },
    h(
      "div",
      { class: "line" },
      h("h2", { class: "cut" }, host.name || "Host"),
      h("span", { class: "state" }, host.is_current ? `${serving}/${services} serving` : silence),
      host.is_current &&
        h(
          "span",
          { class: "figures" },
          host.is_measured ? [share("CPU", host.cpu_percent), share("Memory", host.memory_percent)] : "not measured",
        ),
    ),
    // The table of members says the same to keyboards and screen readers.
    h(
      "div",
      { class: "map", "aria-hidden": "true" },
      members.map(({ name, member }) =>
        h("span", {
          key: name,
          class: `cell ${toneOf(name)}`,
          title: `${name}: ${words(member.state)}`,
          onclick: () => location.assign(addressOf(name)),
        }),
      ),
    ),
  );
}
