// Counts members in one way for all panels. Jobs and one-off steps do not serve, so they are counted apart.

import { chooseTone, getAgent, getDisplayState } from "./cluster.js";
import { compareNames, formatCount, formatNumber, formatState } from "./text.js";

/** @typedef {ReturnType<typeof countMembers>} Counts */

const FIRST_STATES = ["serving", "failing"];

/** @param {{name: string, member: import("./cluster.js").Member}[]} entries */
export function countMembers(entries) {
  const [services, jobs, steps] = ["member", "job", "one-off step"].map((noun) => ({ noun, total: 0, failing: 0 }));
  /** @type {Map<string, number>} */
  const byState = new Map();
  for (const { name, member } of entries) {
    const agent = getAgent(member);
    const isStep = agent ? agent.is_one_off : member.state === "done";
    const kind = member.job ? jobs : isStep ? steps : services;
    const isFailing = chooseTone(name) === "bad";
    kind.total += 1;
    kind.failing += Number(isFailing);
    const state = isFailing ? "failing" : getDisplayState(name, member).state;
    if (kind === services) byState.set(state, (byState.get(state) ?? 0) + 1);
  }
  return { ...services, serving: byState.get("serving") ?? 0, byState, others: [jobs, steps] };
}

/**
 * Return what has failed, as clauses: `2 of 40 members are failing`, `1 job has failed`.
 * @param {Counts} counts
 */
export function describeFailures({ total, failing, others }) {
  return [
    ...(failing ? [describeShare(failing, total, "failing")] : []),
    ...others
      .filter((each) => each.failing)
      .map((each) => `${formatCount(each.failing, each.noun)} ${each.failing === 1 ? "has" : "have"} failed`),
  ];
}

/**
 * Return how many members serve, as a sentence.
 * @param {Counts} counts
 */
export function describeServing({ total, serving, byState }) {
  if (!total) return "No job has failed";
  const resting = byState.get("resting");
  if (resting) return `${describeShare(serving, total, "serving")}, ${formatNumber(resting)} resting`;
  return serving === total && total > 1
    ? `All ${formatNumber(total)} members are serving`
    : describeShare(serving, total, "serving");
}

/**
 * Return the verdict's count in short: `1 of 20 failing`, or else `18 of 20 serving`; and `1 job failed`.
 * @param {Counts} counts
 */
export function formatShortCount({ total, failing, serving, others }) {
  const share = `${formatNumber(failing || serving)} of ${formatNumber(total)} ${failing ? "failing" : "serving"}`;
  const failed = others.filter((each) => each.failing).map((each) => `${formatCount(each.failing, each.noun)} failed`);
  return [...(total ? [share] : []), ...failed].join(", ");
}

/**
 * Return all counts: `40 members: 37 serving, 2 failing, 1 drained · 1 job`.
 * @param {Counts} counts
 */
export function formatAllCounts({ total, byState, others }) {
  const rank = (/** @type {string} */ state) => [...FIRST_STATES, state].indexOf(state);
  const states = [...byState]
    .sort(([one], [other]) => rank(one) - rank(other) || compareNames(one, other))
    .map(([state, count]) => `${formatNumber(count)} ${formatState(state)}`);
  return [
    ...(total ? [`${formatCount(total, "member")}: ${states.join(", ")}`] : []),
    ...others
      .filter((each) => each.total)
      .map((each) => formatCount(each.total, each.noun) + (each.failing ? `: ${each.failing} failed` : "")),
  ].join(" · ");
}

/**
 * @param {number} count
 * @param {number} total
 * @param {string} state
 */
function describeShare(count, total, state) {
  return `${formatNumber(count)} of ${formatCount(total, "member")} ${count === 1 ? "is" : "are"} ${state}`;
}
