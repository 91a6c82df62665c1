// The state at a glance: the verdict, and the hosts with a square for each member.

import { buildHostUrl, buildMemberUrl } from "./address.js";
import { chooseTone, cluster, failsCallers, getDisplayState, listFailingActors, selectMembers } from "./cluster.js";
import { countMembers, describeFailures, describeServing, formatShortCount } from "./counts.js";
import { getElement, h, render } from "./dom.js";
import { buildToneIcon } from "./parts.js";
import { escapeUnprintable, formatCount, formatNumber, formatState, formatTime } from "./text.js";

/** The largest number of members on a host at which the squares have their full size. */
const FEW_MEMBERS = 24;

/** @returns {[import("./cluster.js").Tone, string]} */
function computeVerdict() {
  if (cluster.disconnectedSince !== null) {
    return ["bad", `The API does not answer. This is the state of ${formatTime(cluster.disconnectedSince)}.`];
  }
  const counts = countMembers(selectMembers(() => true));
  const silent = cluster.hosts.filter((host) => !host.is_current).map((host) => host.name);
  const actors = listFailingActors().length;
  const failing = cluster.services.filter(failsCallers);
  const errors = [
    silent.length === 1 && `${silent[0] ? `Host ${silent[0]}` : "The cluster"} does not answer`,
    silent.length > 1 && `${silent.length} hosts do not answer`,
    failing.length === 1 && `${failing[0].service} fails its callers`,
    failing.length > 1 && `${failing.length} services fail their callers`,
    ...describeFailures(counts),
    actors > 0 && `${formatCount(actors, "actor")} ${actors === 1 ? "is" : "are"} failing`,
  ].filter(Boolean);
  if (errors.length) return ["bad", errors.join(", ")];
  const warnings = cluster.problems.filter((each) => each.severity === "warning").length;
  const text = cluster.members.size ? describeServing(counts) : "There is no member";
  if (warnings) return ["warn", `${text}, with ${formatCount(warnings, "warning")}`];
  return [counts.serving ? "ok" : "idle", text];
}

/**
 * Show the verdict at the top, and in the tab.
 * @param {string} subject That of the view, which tells tabs and bookmarks apart.
 */
export function showVerdict(subject) {
  const [tone, text] = computeVerdict();
  render(getElement("name"), cluster.name);
  render(getElement("verdict"), buildToneIcon(tone), h("span", {}, text));
  getElement("top").className = tone;
  const parts = tone === "bad" ? [text, subject, cluster.name] : [subject, cluster.name, "quaestor"];
  document.title = escapeUnprintable(parts.filter(Boolean).join(" · "));
  const icon = `page/icon-${tone === "bad" ? "bad" : "ok"}.svg`;
  if (getElement("icon").getAttribute("href") !== icon) getElement("icon").setAttribute("href", icon);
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
  // A narrow card breaks its line between them.
  const clauses = formatShortCount(countMembers(members)).split(/(?<=, )/);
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
      h("h2", {}, host.name ? h("a", { href: buildHostUrl(host.name) }, host.name) : "Host"),
      h("span", { class: "state" }, host.is_current ? clauses.map((each) => h("span", {}, each)) : silentState),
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
          class: `cell ${chooseTone(name)}${member.job ? " job" : ""}`,
          title: `${name}: ${formatState(getDisplayState(name, member).state)}`,
          onclick: () => location.assign(buildMemberUrl(name)),
        }),
      ),
    ),
  );
}
