// The supervision tree of each host: actors, agents with their strategies and dependencies, and members.

import { buildHostUrl, buildUrl, getAddress } from "./address.js";
import { chooseTone, cluster, getDisplayState, listFailingActors, qualifyAgent, selectMembers } from "./cluster.js";
import { countMembers, describeFailures, formatShortCount } from "./counts.js";
import { getElement, h, render, requestDraw } from "./dom.js";
import { buildMemberLink, buildToneIcon, explainState } from "./parts.js";
import { formatCount, formatDuration, formatState } from "./text.js";

/**
 * @typedef {import("./cluster.js").Tone} Tone
 * @typedef {import("./dom.js").Child} Child
 * @typedef {ReturnType<typeof selectMembers>} Members
 * @typedef {{name: Child, tone: Tone, state: string, restarts?: number, rules?: Child, detail?: Child}} Row
 */

/** The largest number of members at which all agents are expanded at first. */
const FEW_MEMBERS = 16;
/** @type {Record<string, Tone>} */
const TONES = {
  running: "ok",
  stopped: "idle",
  done: "idle",
  unknown: "unknown",
  crashed: "bad",
  backing_off: "bad",
  failed: "bad",
  gave_up: "bad",
};
/** @type {Record<string, string>} */
const ACTOR_JOBS = {
  hosts: "tracks the other hosts",
  registry: "registers the services",
  coordinator: "places floating members",
  keeper: "looks after etcd",
  balancer: "answers clients",
  metrics: "serves Prometheus",
  api: "serves the API and this page",
  notifier: "sends alerts",
  prober: "checks the health of members",
  agents: "runs the supervisors of the agents",
};

/** Whether each host or agent is expanded, for those that the user has toggled. */
const isOpenByKey = /** @type {Map<string, boolean>} */ (new Map());
/** The agent or actor of the address when the tree was last drawn. */
let chosenAgent = /** @type {string | null} */ (null);

export function showTree() {
  const before = chosenAgent;
  chosenAgent = getAddress().get("agent");
  const key = chosenAgent ?? "";
  const chosen =
    key !== before && (cluster.agents.get(key) ?? cluster.actors.get(`actor/${key}`) ?? cluster.actors.get(key));
  if (chosen) isOpenByKey.set(`@${chosen.cluster_host}`, true).set(key, true);
  /** @type {Map<string, Members>} */
  const membersByAgent = new Map();
  for (const each of selectMembers(() => true)) {
    const key = qualifyAgent(each.member.agent, each.member.cluster_host);
    if (!membersByAgent.get(key)?.push(each)) membersByAgent.set(key, [each]);
  }
  render(
    getElement("tree"),
    h(
      "ul",
      {},
      cluster.hosts.map((host) => buildHost(host, membersByAgent)),
    ),
  );
  const row = chosen && getElement("tree").querySelector(".chosen");
  if (!row) return;
  row.scrollIntoView({ block: "center" });
  row.querySelector("button")?.focus();
}

export function closeTree() {
  chosenAgent = null;
}

/**
 * @param {import("./cluster.js").Host} host
 * @param {Map<string, Members>} membersByAgent
 */
function buildHost({ name, state, is_current, strategy }, membersByAgent) {
  const actors = [...cluster.actors.values()].filter((each) => each.cluster_host === name);
  const agents = [...cluster.agents]
    .filter(([, each]) => each.cluster_host === name)
    .map(([key, each]) => buildAgent(key, each, membersByAgent.get(key) ?? []));
  // The row of an agent is that of its supervisor.
  const supervisors = new Set([...cluster.agents.keys()].map((key) => `agent/${key}`));
  const isListed = (/** @type {import("./cluster.js").Actor} */ actor) =>
    actor.parent !== null && !supervisors.has(qualifyAgent(actor.name, name));
  const children = [...actors.filter(isListed).map(buildActor), ...agents];
  // A limited token does not see the root.
  const root = actors.find((each) => each.parent === null);
  const nodes = root
    ? [buildNode("root", { ...describeActor(root), rules: buildRules([strategy]), detail: root.reason }, children)]
    : children;
  if (!name) return h("li", { key: "" }, h("ul", { class: "top" }, nodes));
  const isOpen = isOpenByKey.get(`@${name}`) ?? is_current;
  const counts = countMembers(selectMembers((member) => member.cluster_host === name));
  const failingActors = listFailingActors().filter((each) => each.cluster_host === name).length;
  /** @type {Row} */
  const row = {
    name: buildToggle(`@${name}`, `Host ${name}`, isOpen),
    tone: is_current && !describeFailures(counts).length && !failingActors ? "ok" : "bad",
    state: is_current
      ? [formatShortCount(counts), failingActors && `${formatCount(failingActors, "actor")} failing`]
          .filter(Boolean)
          .join(", ") || "answers"
      : state === "lost"
        ? state
        : "does not answer",
    detail: h("a", { class: "link", href: buildHostUrl(name) }, `Events of ${name}`),
  };
  return buildNode(name, row, isOpen ? nodes : [], "host");
}

/** @param {import("./cluster.js").Actor} actor */
function buildActor(actor) {
  const isChosen = qualifyAgent(actor.name.replace(/^actor\//, ""), actor.cluster_host) === chosenAgent;
  return buildNode(actor.name, describeActor(actor), [], isChosen ? "chosen" : "");
}

/**
 * @param {import("./cluster.js").Actor} actor
 * @returns {Row}
 */
function describeActor({ name, state, reason, restarts, pid }) {
  const tone = TONES[state] ?? "busy";
  const job = Object.hasOwn(ACTOR_JOBS, name) ? ACTOR_JOBS[name] : "";
  const usual = h("span", { class: "muted" }, [job, pid && `pid ${pid}`].filter(Boolean).join(" · "));
  return { name, tone, state, restarts, detail: ((tone !== "ok" || restarts > 0) && reason) || usual };
}

/**
 * Return the supervisor of an agent, with its members.
 * @param {string} key
 * @param {import("./cluster.js").Agent} agent
 * @param {Members} members
 */
function buildAgent(key, agent, members) {
  const supervisor = cluster.actors.get(`agent/${key}`);
  const counts = countMembers(members);
  const isFailing = members.some(({ name }) => chooseTone(name) === "bad");
  const isOpen =
    isOpenByKey.get(key) ?? (cluster.members.size <= FEW_MEMBERS || (isFailing && members.length <= FEW_MEMBERS));
  // A supervisor that does not run says more than the phase of its agent.
  const isDown = supervisor && TONES[supervisor.state] === "bad";
  const state = isDown ? supervisor.state : agent.phase;
  const limit = agent.restart_limit;
  const intensity =
    limit !== null && `at most ${formatCount(limit, "restart")} in ${formatDuration(agent.restart_period_s ?? 0)}`;
  const kind = members[0]?.member.job ? "job" : agent.is_one_off ? "one-off step" : "";
  const reason =
    isDown || supervisor?.restarts ? supervisor.reason : state !== "running" && !agent.waits_for.length && agent.reason;
  /** @type {Row} */
  const row = {
    name: members.length ? buildToggle(key, `agent/${agent.agent}`, isOpen) : `agent/${agent.agent}`,
    tone: isFailing ? "bad" : state === "running" && !counts.serving ? "idle" : (TONES[state] ?? "busy"),
    state: (state === "running" && (formatShortCount(counts) || members[0]?.member.state || "no member here")) || state,
    restarts: members.reduce((total, { member }) => total + member.restarts, 0),
    rules: buildRules(kind ? [kind] : [agent.strategy, agent.restart, intensity]),
    detail: [
      buildDependencies("depends on", agent.depends_on, agent.cluster_host),
      buildDependencies("waits for", agent.waits_for, agent.cluster_host),
      supervisor?.restarts ? h("span", {}, `its supervisor had ${formatCount(supervisor.restarts, "restart")}`) : "",
      reason && h("span", {}, reason),
    ],
  };
  return buildNode(key, row, isOpen ? members.map(buildMember) : [], key === chosenAgent ? "chosen" : "");
}

/** @param {Members[number]} entry */
function buildMember({ name, member }) {
  return buildNode(name, {
    name: buildMemberLink(name, { class: "name link" }, member.member),
    tone: chooseTone(name),
    state: getDisplayState(name, member).state,
    restarts: member.restarts,
    detail: explainState(name, member) || h("span", { class: "muted" }, member.pid ? `pid ${member.pid}` : ""),
  });
}

/** @param {(string | false)[]} rules */
function buildRules(rules) {
  return rules.map((each) => each && h("span", { class: "rule" }, each));
}

/**
 * @param {string} label
 * @param {string[]} agents
 * @param {string} host
 */
function buildDependencies(label, agents, host) {
  const links = agents.flatMap((name, index) => {
    const key = qualifyAgent(name, host);
    const href = cluster.agents.has(key) && buildUrl({ view: "tree", agent: key });
    return [index ? ", " : " ", href ? h("a", { class: "link", href }, name) : name];
  });
  return agents.length > 0 && h("span", { key: label }, label, links);
}

/**
 * @param {string} key
 * @param {string} label
 * @param {boolean} isOpen
 */
function buildToggle(key, label, isOpen) {
  const onclick = () => {
    isOpenByKey.set(key, !isOpen);
    requestDraw();
  };
  return h("button", { type: "button", class: "toggle", "aria-expanded": String(isOpen), onclick }, label);
}

/**
 * @param {string} key
 * @param {Row} row
 * @param {import("./dom.js").View[]} children
 */
function buildNode(key, { name, tone, state, restarts, rules, detail }, children = [], kind = "") {
  return h(
    "li",
    { key },
    h(
      "div",
      { class: `node ${tone} ${kind}` },
      h("span", { class: "node-name" }, name),
      h("span", { class: "state" }, buildToneIcon(tone), formatState(state)),
      h("span", { class: "restarts" }, restarts ? formatCount(restarts, "restart") : ""),
      h("span", { class: "rules" }, rules),
      h("span", { class: "detail" }, detail),
    ),
    children.length > 0 && h("ul", {}, children),
  );
}
