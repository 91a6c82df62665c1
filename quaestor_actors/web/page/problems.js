// The panel of problems: what is wrong now, what failed in the last hour, and which alerts are silenced.

import { buildActionButton, sendChange } from "./actions.js";
import { buildDeployUrl, buildHostUrl, getAddress } from "./address.js";
import { chooseTone, cluster, selectMembers } from "./cluster.js";
import { getElement, h, render } from "./dom.js";
import { buildMemberLink, buildToneIcon, highlightCommands } from "./parts.js";
import { buildSilence, buildSilenceButton } from "./silences.js";
import { formatCount, formatNumber, formatTime } from "./text.js";

const MAX_LINKS = 4;
const MAX_RECENT_FAILURES = 20;
/** @type {Record<string, import("./cluster.js").Tone>} */
const TONES = { error: "bad", warning: "warn", note: "idle" };

/** Return the members that have failed in the last hour and run again, the latest first. */
function listRecentFailures() {
  const recentFailures = selectMembers((_, name) => chooseTone(name) === "warn" && !cluster.problemsByMember.has(name));
  return recentFailures.sort(
    (one, other) => Date.parse(other.member.failed_at ?? "") - Date.parse(one.member.failed_at ?? ""),
  );
}

/** Return the names of the members whose reason this panel has. The others do not repeat it. */
export function listExplainedMembers() {
  const recent = listRecentFailures().slice(0, MAX_RECENT_FAILURES);
  return new Set([...cluster.problemsByMember.keys(), ...recent.map(({ name }) => name)]);
}

export function showProblems() {
  const recentFailures = listRecentFailures();
  const hasNoProblem = !cluster.problems.length && !recentFailures.length;
  render(
    getElement("problems"),
    hasNoProblem && h("p", { class: "empty" }, "None."),
    cluster.problems.length > 0 && h("ul", { key: "now" }, cluster.problems.map(buildProblem)),
    cluster.silences.length > 0 && [
      h("h3", { key: "silenced" }, "Silenced alerts"),
      h("ul", { key: "silences", id: "silences" }, cluster.silences.map(buildSilence)),
    ],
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
export function buildProblem(each, index) {
  const { members, cluster_host: host } = each;
  const subject = members.length > 1 ? formatCount(members.length, "member") : members[0];
  const start = () => sendChange(`Start ${subject}`, "start", { select: members });
  // The host's own view has its events and its button already.
  const isOtherHost = each.is_host && host !== cluster.host && getAddress().get("host") !== host;
  const links = [
    ...members.slice(0, MAX_LINKS).map((name) => buildMemberLink(name, { key: name })),
    isOtherHost && h("a", { href: buildHostUrl(host) }, `Events of ${host}`),
    each.is_configuration && h("a", { href: buildDeployUrl(host) }, "Show the deploy"),
    each.is_given_up && buildActionButton("Start again", start),
    isOtherHost && buildSilenceButton("", host, `Silence ${host}`),
  ].filter(Boolean);
  return h(
    "li",
    { key: members[0] ?? index, class: "problem" },
    buildToneIcon(TONES[each.severity]),
    h(
      "div",
      {},
      h("p", { class: each.why && "title" }, highlightCommands(each.title)),
      each.why && h("p", {}, each.why),
      each.remedy && h("p", { class: "muted" }, highlightCommands(each.remedy, true)),
      links.length > 0 && h("p", { key: "links", class: "links" }, links),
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
      h("p", {}, member.last_failure),
    ),
  );
}
