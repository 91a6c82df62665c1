// The page's copy of the overview (docs/reference/schemas/overview.json), and the queries on it that all views share.

import { compareNames, getServerTime, setClock } from "./text.js";

/**
 * @typedef {{member: string, agent: string, cluster_host: string, state: string, since: string, reason: string,
 *   next: string, pid: number | null, address: string | null, restarts: number, failed_at: string | null,
 *   last_failure: string, is_changed: boolean, job: Job | null}} Member
 * @typedef {{number: number, outcome: string, at: string, cluster_host: string | null, duration_s: number | null,
 *   reason: string}} JobRun
 * @typedef {{schedule: string | null, time_zone: string, next_run: string | null, paused: boolean,
 *   last_success: string | null, totals: Record<string, number>, runs: JobRun[]}} Job
 * @typedef {{name: string, parent: string | null, cluster_host: string, state: string, reason: string,
 *   pid: number | null, restarts: number}} Actor
 * @typedef {{agent: string, cluster_host: string, phase: string, reason: string, strategy: string, restart: string,
 *   restart_limit: number | null, restart_period_s: number | null, depends_on: string[], waits_for: string[],
 *   is_one_off: boolean}} Agent
 * @typedef {{target: string, agent: string, host: string, until: string, by: string, comment: string}} Silence
 * @typedef {{cpu_percent: number | null, memory_bytes: number | null, load: number | null}} Usage
 * @typedef {{error_rate: number | null, ejected_at: string | null, ejection: string}} Errors
 * @typedef {Errors & {service: string, address: string, member: string, standing: string, reason: string,
 *   load: number | null, requests: number | null, capacity: number | null, requests_per_s: number | null,
 *   weight: number | null}} Location
 * @typedef {{number: number, result: string, reason: string, at: string, by: string, how: string,
 *   former: number | null, canary: string, differs: string, step: string, agents: string[], affected: number,
 *   changed: number, settles_at: string | null}} Change
 * @typedef {{name: string, state: string, is_current: boolean, is_measured: boolean, cpu_percent: number | null,
 *   memory_percent: number | null, change: Change | null, strategy: string}} Host
 * @typedef {{severity: "error" | "warning" | "note", title: string, why: string, remedy: string, members: string[],
 *   service: string, is_given_up: boolean, is_host: boolean, is_configuration: boolean, cluster_host: string}} Problem
 * @typedef {{group: string, leader: string | null, member: string | null, since: string | null, why: string,
 *   members: string[]}} Group
 * @typedef {{service: string, agents: string[], summary: string, problem: string | null, slots: number | null,
 *   used_slots: number | null, waiting: number | null, last_minute: Record<string, number>}} Service
 * @typedef {"bad" | "unknown" | "warn" | "busy" | "idle" | "ok"} Tone
 */

const RECENT_FAILURE_MS = 3600_000;
const FAILING_ACTOR_STATES = ["backing_off", "failed"];
const FAILED_OUTCOMES = ["failed", "missed"];
const IDLE_STATES = new Set(["stopped", "resting", "drained", "done", "idle", "paused"]);

export const cluster = {
  name: "",
  /** The host whose API serves this page; empty on one machine. */
  host: "",
  token: { name: "", permission: "read", agents: /** @type {string[]} */ ([]) },
  /** The time of the API's last answer, if it does not answer now; else null. */
  disconnectedSince: /** @type {number | null} */ (null),
  hosts: /** @type {Host[]} */ ([]),
  problems: /** @type {Problem[]} */ ([]),
  groups: /** @type {Group[]} */ ([]),
  services: /** @type {Service[]} */ ([]),
  members: /** @type {Map<string, Member>} */ (new Map()),
  usage: /** @type {Map<string, Usage & Errors>} */ (new Map()),
  locations: /** @type {Map<string, Location>} */ (new Map()),
  actors: /** @type {Map<string, Actor>} */ (new Map()),
  agents: /** @type {Map<string, Agent>} */ (new Map()),
  silences: /** @type {Silence[]} */ ([]),
  /** The names of all members, in order. */
  names: /** @type {string[]} */ ([]),
  /** The problem of each member that has one. */
  problemsByMember: /** @type {Map<string, Problem>} */ (new Map()),
};

/**
 * Update the copy from a whole overview, or from its changes.
 * @param {any} document
 */
export function applyOverview(document) {
  setClock(document.now, document.utc_offset_s);
  cluster.disconnectedSince = null;
  if (document.is_whole) Object.assign(cluster, { name: document.cluster, host: document.host, token: document.token });
  for (const list of /** @type {const} */ (["hosts", "problems", "groups", "services", "silences"]))
    cluster[list] = document[list] ?? cluster[list];
  for (const table of /** @type {const} */ (["members", "usage", "locations", "actors", "agents"])) {
    if (document.is_whole) cluster[table].clear();
    for (const [key, entry] of Object.entries(document[table] ?? {})) {
      if (entry === null) cluster[table].delete(key);
      else cluster[table].set(key, entry);
    }
  }
  if (cluster.names.length !== cluster.members.size || cluster.names.some((name) => !cluster.members.has(name))) {
    cluster.names = [...cluster.members.keys()].sort(compareNames);
  }
  cluster.problemsByMember = new Map(cluster.problems.flatMap((each) => each.members.map((name) => [name, each])));
}

/**
 * Return all members that pass a test, with their names, in order.
 * @param {(member: Member, name: string) => unknown} matches
 */
export function selectMembers(matches) {
  return cluster.names
    .map((name) => ({ name, member: /** @type {Member} */ (cluster.members.get(name)) }))
    .filter(({ name, member }) => matches(member, name));
}

/**
 * Bad input is only a warning: the service works for all other calls.
 * @param {Service | undefined} service
 */
export function failsCallers(service) {
  return Boolean(service?.problem) && service?.problem !== "bad_input";
}

/**
 * Return the tone that shows how a member is doing. Each tone has one colour and one shape.
 * @param {string} name
 * @returns {Tone}
 */
export function chooseTone(name) {
  const member = cluster.members.get(name);
  if (!member || member.state === "unknown") return "unknown";
  if (cluster.problemsByMember.get(name)?.severity === "error") return "bad";
  if (IDLE_STATES.has(member.state)) return "idle";
  if (member.failed_at && getServerTime() - Date.parse(member.failed_at) < RECENT_FAILURE_MS) return "warn";
  return ["serving", "running"].includes(member.state) ? "ok" : "busy";
}

/**
 * Return the last measurement of a member, unless its process has ended since then.
 * @param {string} name
 */
export function getUsage(name) {
  return cluster.members.get(name)?.pid ? cluster.usage.get(name) : undefined;
}

/**
 * Return the state to display for a member, and when it began. An ejected member serves, but gets few calls.
 * A job is idle after a failed run, too.
 * @param {string} name
 * @param {Member} member
 */
export function getDisplayState(name, member) {
  if (member.state === "idle" && member.failed_at) {
    const isMissed =
      member.job?.runs.findLast(({ outcome }) => FAILED_OUTCOMES.includes(outcome))?.outcome === "missed";
    return { state: isMissed ? "missed" : "run failed", since: member.failed_at };
  }
  const since = member.state === "serving" && getUsage(name)?.ejected_at;
  return since ? { state: "ejected", since } : member;
}

/** @param {Member} member */
export function getAgent(member) {
  return cluster.agents.get(qualifyAgent(member.agent, member.cluster_host));
}

/** Return the actors that do not run because they have failed. */
export function listFailingActors() {
  return [...cluster.actors.values()].filter(({ state }) => FAILING_ACTOR_STATES.includes(state));
}

/** Return whether the token is only for some agents. */
export function isTokenLimited() {
  return cluster.token.agents.length > 0;
}

/** Return whether the token may change the cluster. */
export function mayOperate() {
  return cluster.token.permission === "operate";
}

/**
 * Return the name of an agent on one host, as commands take it.
 * @param {string} agent
 * @param {string} host
 */
export function qualifyAgent(agent, host) {
  return host ? `${agent}@${host}` : agent;
}

/**
 * Return the sum of the numbers that are known, or null if none is.
 * @param {(number | null | undefined)[]} values
 */
export function sum(values) {
  const known = values.filter((each) => typeof each === "number");
  return known.length ? known.reduce((total, each) => total + each) : null;
}

/**
 * Return the mean of the numbers that are known, or null if none is.
 * @param {(number | null | undefined)[]} values
 */
export function average(values) {
  const total = sum(values);
  return total === null ? null : total / values.filter((each) => typeof each === "number").length;
}
