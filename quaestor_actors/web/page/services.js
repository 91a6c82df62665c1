// How the calls of each service fare and are balanced, and which member leads each group.

import { buildCallCharts } from "./calls.js";
import { chooseTone, cluster, failsCallers, selectMembers, sum } from "./cluster.js";
import { getElement, h, measureWidestText, render } from "./dom.js";
import { buildErrorsCell, buildLoadBar, buildMemberLink, buildToneIcon } from "./parts.js";
import { compareNames, formatAge, formatCount, formatNumber, formatState, MISSING_VALUE } from "./text.js";

/**
 * @typedef {import("./cluster.js").Location} Location
 * @typedef {{name: string, location?: Location}} Endpoint A member of a service; without a location unless it serves.
 */

/** The largest total of locations at which a few services are expanded at first. */
const FEW_LOCATIONS = 16;
/** With more services, only the first has its charts at first. Others would push busy ones out of sight. */
const FEW_SERVICES = 2;
/** A queue gives a call to the first free member, whatever these say. */
const RANKING_COLUMN = /^(load|weight|share) /;
const REGISTERED_STATES = ["serving", "degraded"];
const COLUMNS = [
  ["service", "Member"],
  ["state", "State"],
  ["rate number", "Requests/s"],
  ["running number", "Running"],
  ["load number", "Load"],
  ["errors number", "Errors"],
  ["weight number", "Weight"],
  ["share number", "Share"],
  ["why", "Address"],
];

/** The agents that have had a location of each service. So a member that fails keeps its row. */
const agentsByService = /** @type {Map<string, Set<string>>} */ (new Map());
/** Whether each service is expanded, for those that the user has toggled. */
const isOpenByService = /** @type {Map<string, boolean>} */ (new Map());

/** @returns {[string, Endpoint[]][]} */
function listServices() {
  /** @type {Map<string, Map<string, Location>>} */
  const locationsByService = new Map();
  for (const location of cluster.locations.values()) {
    const { service, member } = location;
    // Locations are up to three seconds old, and states are not.
    if (REGISTERED_STATES.includes(cluster.members.get(member)?.state ?? "")) {
      locationsByService.set(service, (locationsByService.get(service) ?? new Map()).set(member, location));
    }
    agentsByService.set(
      service,
      (agentsByService.get(service) ?? new Set()).add(cluster.members.get(member)?.agent ?? ""),
    );
  }
  /** @type {Map<string, string[]>} */
  const membersByAgent = new Map();
  for (const { name, member } of selectMembers(() => true)) {
    if (!membersByAgent.get(member.agent)?.push(name)) membersByAgent.set(member.agent, [name]);
  }
  /** @type {[string, Endpoint[]][]} */
  const found = [...agentsByService].map(([service, agents]) => [
    service,
    [...agents]
      .flatMap((agent) => membersByAgent.get(agent) ?? [])
      .map((name) => ({ name, location: locationsByService.get(service)?.get(name) })),
  ]);
  // If all its members are healthy without a location, the configuration no longer has the service.
  const isGone = (/** @type {Endpoint} */ { name, location }) => !location && chooseTone(name) === "ok";
  return found.filter(([, endpoints]) => !endpoints.every(isGone)).sort(([one], [other]) => compareNames(one, other));
}

/** @param {import("./cluster.js").Service | undefined} service */
function hasCalls(service) {
  return Boolean(service && (service.used_slots || service.waiting || sum(Object.values(service.last_minute))));
}

export function showServices() {
  const endpointsByService = new Map(listServices());
  const services = new Map(cluster.services.map((each) => [each.service, each]));
  const hasProblem = (/** @type {string} */ name) => Number(Boolean(services.get(name)?.problem));
  const isBusy = (/** @type {string} */ name) => Number(hasCalls(services.get(name)));
  const names = [...new Set([...services.keys(), ...endpointsByService.keys()])].sort(
    (one, other) => hasProblem(other) - hasProblem(one) || isBusy(other) - isBusy(one) || compareNames(one, other),
  );
  const endpoints = [...endpointsByService.values()].flat();
  getElement("services-panel").hidden = !names.length;
  const width = measureWidestText(
    document.body,
    endpoints.map((each) => each.name),
  );
  getElement("services-panel").style.setProperty("--service", `${width}px`);
  const areFew = names.length <= FEW_SERVICES;
  render(
    getElement("services"),
    names.map((name, index) => {
      const isOpen = isOpenByService.get(name) ?? (endpoints.length <= FEW_LOCATIONS && areFew);
      const hasCharts = isOpen || areFew || index === 0;
      return buildService(name, services.get(name), endpointsByService.get(name) ?? [], { isOpen, hasCharts });
    }),
  );
}

/**
 * @param {string} name
 * @param {import("./cluster.js").Service | undefined} service None if gRPC clients cannot call it.
 * @param {Endpoint[]} endpoints
 * @param {{isOpen: boolean, hasCharts: boolean}} shown
 */
function buildService(name, service, endpoints, { isOpen, hasCharts }) {
  const offered = endpoints.filter(({ location }) => location?.standing === "offered" && !location.ejected_at).length;
  const onclick = () => {
    isOpenByService.set(name, !isOpen);
    showServices();
  };
  const problemTone = failsCallers(service) ? "bad" : "warn";
  const tone = service?.problem ? problemTone : chooseServiceTone(service?.agents ?? [], endpoints, offered);
  return h(
    "section",
    { key: name, class: failsCallers(service) ? "service-card bad" : "service-card", "aria-label": name },
    h(
      "div",
      { class: "service-head" },
      h("h3", {}, h("button", { type: "button", class: "toggle", "aria-expanded": String(isOpen), onclick }, name)),
      h("p", {}, buildToneIcon(tone), service?.summary ?? `${offered} of ${endpoints.length} members offered`),
    ),
    service && hasCharts && buildCallCharts(service),
    isOpen && endpoints.length > 0 && buildTable(name, endpoints, typeof service?.waiting === "number"),
  );
}

/**
 * Members that rest are not missing.
 * @param {string[]} agents
 * @param {Endpoint[]} endpoints
 * @param {number} offered
 */
function chooseServiceTone(agents, endpoints, offered) {
  if (offered && offered === endpoints.length) return "ok";
  const resting = selectMembers(({ state, agent }) => state === "resting" && agents.includes(agent));
  if (!offered) return resting.length ? "idle" : "bad";
  return offered + resting.length >= endpoints.length ? "ok" : "warn";
}

/**
 * @param {string} name
 * @param {Endpoint[]} endpoints
 * @param {boolean} hasQueue
 */
function buildTable(name, endpoints, hasQueue) {
  const weights = sum(endpoints.map(({ location }) => location?.weight));
  /** @param {import("./dom.js").View[]} cells */
  const select = (cells) => cells.filter(({ props }) => !hasQueue || !RANKING_COLUMN.test(props.class));
  const headings = COLUMNS.map(([kind, title]) => h("th", { scope: "col", class: kind }, title));
  return h(
    "table",
    { key: "table", class: "rows", "aria-label": `Members of ${name}` },
    h("thead", {}, h("tr", {}, select(headings))),
    h(
      "tbody",
      {},
      endpoints.map((each) => h("tr", { key: each.name }, select(buildEndpointCells(each, weights)))),
    ),
  );
}

/**
 * @param {Endpoint} entry
 * @param {number | null} weights The sum of the weights of the service's locations.
 */
function buildEndpointCells({ name, location }, weights) {
  const status = location?.ejected_at ? "ejected" : location?.standing;
  const state = status ?? formatState(cluster.members.get(name)?.state ?? "unknown").replace("serving", "pending");
  const tone = status === "offered" ? "ok" : status === "ejected" ? "bad" : location ? "warn" : chooseTone(name);
  const share =
    typeof location?.weight === "number" && weights
      ? `${formatNumber((100 * location.weight) / weights, 1)}%`
      : MISSING_VALUE;
  const detail = describeLocation(location, tone);
  const { requests, capacity } = location ?? {};
  const running =
    typeof requests === "number" ? `${formatNumber(requests)} of ${formatNumber(capacity)}` : MISSING_VALUE;
  return [
    h("th", { scope: "row", class: "service" }, buildMemberLink(name)),
    h("td", { class: "state" }, buildToneIcon(tone), state),
    h("td", { class: "rate number" }, formatNumber(location?.requests_per_s, 1)),
    h("td", { class: "running number" }, running),
    h("td", { class: "load number" }, buildLoadBar(location?.load)),
    buildErrorsCell(location?.error_rate),
    h("td", { class: "weight number" }, formatNumber(location?.weight, 1)),
    h("td", { class: "share number" }, share),
    h("td", { class: "why muted" }, detail),
  ];
}

/**
 * Return the address of a location, and why clients do not get it, unless its member has a problem that says so.
 * @param {Location | undefined} location
 * @param {import("./cluster.js").Tone} tone
 */
function describeLocation(location, tone) {
  if (!location) return tone === "unknown" ? "" : "not registered";
  if (cluster.problemsByMember.has(location.member)) return location.address;
  if (location.ejected_at) return `${location.address}: ${location.ejection}`;
  return location.standing === "offered" ? location.address : `${location.address}: ${location.reason}`;
}

export function showGroups() {
  getElement("groups-panel").hidden = !cluster.groups.length;
  render(getElement("groups"), h("ul", {}, cluster.groups.map(buildGroup)));
}

/** @param {import("./cluster.js").Group} each */
function buildGroup({ group: name, leader, member, since, why, members }) {
  const term = since ? ` for ${formatAge(since)}` : "";
  const leaderText = leader && [member ? buildMemberLink(member) : h("bdi", {}, leader), ` leads${term}`];
  return h(
    "li",
    { class: "problem" },
    buildToneIcon(leader ? "ok" : why ? "bad" : "idle"),
    h(
      "div",
      {},
      h(
        "p",
        { class: "line" },
        h("b", {}, name),
        h("span", { class: "muted", title: members.join(", ") }, formatCount(members.length, "member")),
      ),
      h("p", { title: leader && why }, leaderText || (why ? `no leader: ${why}` : "holds no elections")),
    ),
  );
}
