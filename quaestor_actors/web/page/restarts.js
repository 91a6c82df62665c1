// Finds the restarts of members in their events, and the places of those among the lines of a log.

import { qualifyAgent } from "./cluster.js";

/**
 * @typedef {{member: string, at: number, event: import("./events.js").ClusterEvent}} Restart
 *   The member's lines up to `at` are from earlier processes.
 */

const STARTING_STATES = ["starting", "successor starting"];

/**
 * Return each start of a process but a member's first.
 * @param {import("./events.js").ClusterEvent[]} events The oldest first.
 */
export function listRestarts(events) {
  const restarts = /** @type {Restart[]} */ ([]);
  const startedMembers = new Set();
  for (const event of events) {
    // An adopted process has its pid already.
    if (event.kind !== "member" || !STARTING_STATES.includes(event.after) || event.pid) continue;
    const member = qualifyAgent(event.subject, event.cluster_host ?? "");
    // A new launch of the cluster counts from 1 again.
    if (event.incarnation !== 1 || startedMembers.has(member))
      restarts.push({ member, at: Date.parse(event.at), event });
    startedMembers.add(member);
  }
  return restarts;
}

/**
 * Return the marks, each with the index of the line below it. Only a restart that follows a line of its member has one.
 * Restarts without such a line between them share a mark, so a crash loop cannot bury what a search has found.
 * @param {Restart[]} restarts The oldest first.
 * @param {{member: string, at: number}[]} lines Only those of one member are certainly in the order of their times.
 */
export function placeRestarts(restarts, lines) {
  /** @type {Map<number, Restart & {index: number, count: number}>} */
  const marksByLastLine = new Map();
  for (const restart of restarts) {
    const last = lines.findLastIndex(({ member, at }) => at <= restart.at && member === restart.member);
    if (last < 0) continue;
    let index = last + 1;
    while (lines[index]?.at <= restart.at && lines[index].member !== restart.member) index++;
    const count = (marksByLastLine.get(last)?.count ?? 0) + 1;
    marksByLastLine.set(last, { ...restart, index, count });
  }
  return [...marksByLastLine.values()].sort((one, other) => one.index - other.index || one.at - other.at);
}
