// How each service is balanced, and which member leads each group.

import { average, chooseTone, cluster, selectMembers, sum } from "./cluster.js";
import { getElement, h, measureWidestText, render } from "./dom.js";
import { buildErrorsCell, buildLoadBar, buildMemberLink, buildToneIcon } from "./parts.js";
import {
  compareNames,
  formatAge,
  formatCount,
  formatDuration,
  formatNumber,
  formatState,
  MISSING_VALUE,
} from "./text.js";

/**
 * @typedef {import("./cluster.js").Location} Location
 * @typedef {{name: string, location?: Location}} Endpoint A member of a service; without a location unless it serves.
 */

/** The largest total of locations at which all services are expanded at first. */
const FEW_LOCATIONS = 16;
const REGISTERED_STATES = ["serving", "degraded"];
const COLUMNS = [
  ["service", "Service"],
  ["state", "Offered"],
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

export function showServices() {
  const found = listServices();
  const areFew = (sum(found.map(([, endpoints]) => endpoints.length)) ?? 0) <= FEW_LOCATIONS;
  const isOpen = (/** @type {string} */ name) => isOpenByService.get(name) ?? areFew;
  const names = found.flatMap(([name, endpoints]) => [
    name,
    ...(isOpen(name) ? endpoints.map((each) => each.name) : []),
  ]);
  getElement("services-panel").hidden = !found.length && !cluster.queues.length;
  getElement("services-panel").style.setProperty("--rows", String(names.length + 1));
  getElement("services-panel").style.setProperty("--service", `${measureWidestText(document.body, names)}px`);
  const headings = COLUMNS.map(([kind, title]) => h("th", { scope: "col", class: kind }, title));
  render(getElement("queues"), cluster.queues.map(buildQueue));
  render(
    getElement("services"),
    h(
      "table",
      { class: "rows", "aria-labelledby": "services-title" },
      h("thead", {}, h("tr", {}, headings)),
      found.map(([name, endpoints]) => buildService(name, endpoints, isOpen(name))),
    ),
  );
}

/** @param {import("./cluster.js").Queue} queue */
function buildQueue({ service, waiting, longest_wait_s: seconds }) {
  const oldest = waiting ? `, the oldest for ${formatDuration(seconds)}` : "";
  return h("p", { key: service }, "Queue of ", h("b", {}, service), `: ${formatNumber(waiting)} waiting${oldest}`);
}

/**
 * @param {string} name
 * @param {Endpoint[]} endpoints
 * @param {boolean} isOpen
 */
function buildService(name, endpoints, isOpen) {
  const locations = endpoints.flatMap(({ location }) => location ?? []);
  const offered = locations.filter((each) => each.standing === "offered" && !each.ejected_at).length;
  const sumField = (/** @type {"requests" | "capacity" | "requests_per_s" | "weight"} */ field) =>
    sum(locations.map((each) => each[field]));
  const onclick = () => {
    isOpenByService.set(name, !isOpen);
    showServices();
  };
  const tone = offered === endpoints.length ? "ok" : offered ? "warn" : "bad";
  const weights = sumField("weight");
  return h(
    "tbody",
    { key: name },
    h(
      "tr",
      { class: "total" },
      h(
        "th",
        { scope: "row", class: "service" },
        h("button", { type: "button", class: "toggle", "aria-expanded": String(isOpen), onclick }, name),
      ),
      h("td", { class: "state" }, buildToneIcon(tone), `${offered} of ${endpoints.length}`),
      buildFigureCells(
        sumField("requests_per_s"),
        sumField("requests"),
        sumField("capacity"),
        average(locations.map((each) => each.load)),
      ),
      buildErrorsCell(computeErrorRate(locations)),
      ["weight", "share", "why"].map((kind) => h("td", { class: kind })),
    ),
    isOpen && endpoints.map((each) => buildEndpointRow(each, weights)),
  );
}

/**
 * Return the error rate of a service: the mean of its locations, weighted by their calls if all report them.
 * @param {Location[]} locations
 */
function computeErrorRate(locations) {
  const known = locations.filter((each) => each.error_rate !== null);
  const calls = known.every((each) => each.requests_per_s !== null) && sum(known.map((each) => each.requests_per_s));
  if (!calls) return average(known.map((each) => each.error_rate));
  return (sum(known.map((each) => (each.error_rate ?? 0) * (each.requests_per_s ?? 0))) ?? 0) / calls;
}

/**
 * @param {Endpoint} entry
 * @param {number | null} weights The sum of the weights of the service's locations.
 */
function buildEndpointRow({ name, location }, weights) {
  const status = location?.ejected_at ? "ejected" : location?.standing;
  const state = status ?? formatState(cluster.members.get(name)?.state ?? "unknown").replace("serving", "pending");
  const tone = status === "offered" ? "ok" : status === "ejected" ? "bad" : location ? "warn" : chooseTone(name);
  const share =
    typeof location?.weight === "number" && weights
      ? `${formatNumber((100 * location.weight) / weights, 1)}%`
      : MISSING_VALUE;
  const detail = describeLocation(location, tone);
  return h(
    "tr",
    { key: name },
    h("th", { scope: "row", class: "service location" }, buildMemberLink(name)),
    h("td", { class: "state" }, buildToneIcon(tone), state),
    buildFigureCells(location?.requests_per_s, location?.requests, location?.capacity, location?.load),
    buildErrorsCell(location?.error_rate),
    h("td", { class: "weight number" }, formatNumber(location?.weight, 1)),
    h("td", { class: "share number" }, share),
    h("td", { class: "why muted" }, detail),
  );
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

/** @param {(number | null | undefined)[]} numbers */
function buildFigureCells(...[rate, requests, capacity, load]) {
  const running =
    typeof requests === "number" ? `${formatNumber(requests)} of ${formatNumber(capacity)}` : MISSING_VALUE;
  return [
    h("td", { class: "rate number" }, formatNumber(rate, 1)),
    h("td", { class: "running number" }, running),
    h("td", { class: "load number" }, buildLoadBar(load)),
  ];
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
