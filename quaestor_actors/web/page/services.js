// How each service is balanced, and which member leads each group.

import { cluster, mean, membersWhere, sum, toneOf } from "./cluster.js";
import { byId, h, render } from "./dom.js";
import { errorsCell, loadBar, mark, memberLink } from "./parts.js";
import { age, byName, counted, decimal, NOTHING, words } from "./text.js";

/**
 * @typedef {import("./cluster.js").Location} Location
 * @typedef {{name: string, location?: Location}} Place A member of a service. It has no location while it does not serve.
 */

/** With so few locations in all, each service shows its own at first. */
const FEW_LOCATIONS = 16;
const REGISTERED = ["serving", "degraded"];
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
const agentsOf = /** @type {Map<string, Set<string>>} */ (new Map());
/** The services that the user has opened or closed. */
const chosen = /** @type {Map<string, boolean>} */ (new Map());

/** @returns {[string, Place[]][]} */
function services() {
  /** @type {Map<string, Map<string, Location>>} */
  const located = new Map();
  for (const location of cluster.locations.values()) {
    const { service, member } = location;
    // Locations are up to three seconds old, and states are not.
    if (REGISTERED.includes(cluster.members.get(member)?.state ?? "")) {
      located.set(service, (located.get(service) ?? new Map()).set(member, location));
    }
    agentsOf.set(service, (agentsOf.get(service) ?? new Set()).add(cluster.members.get(member)?.agent ?? ""));
  }
  /** @type {Map<string, string[]>} */
  const byAgent = new Map();
  for (const { name, member } of membersWhere(() => true)) {
    if (!byAgent.get(member.agent)?.push(name)) byAgent.set(member.agent, [name]);
  }
  /** @type {[string, Place[]][]} */
  const found = [...agentsOf].map(([service, agents]) => [
    service,
    [...agents]
      .flatMap((agent) => byAgent.get(agent) ?? [])
      .map((name) => ({ name, location: located.get(service)?.get(name) })),
  ]);
  // If all its members are well without a location, the configuration no longer has the service.
  const isGone = (/** @type {Place} */ { name, location }) => !location && toneOf(name) === "ok";
  return found.filter(([, places]) => !places.every(isGone)).sort(([one], [other]) => byName(one, other));
}

export function showServices() {
  const found = services();
  const areFew = (sum(found.map(([, places]) => places.length)) ?? 0) <= FEW_LOCATIONS;
  byId("wide").classList.toggle("without-services", !found.length);
  if (!found.length) {
    render(byId("services"), h("p", { class: "empty" }, "No balancer offers a service of these members."));
    return;
  }
  const headings = COLUMNS.map(([kind, title]) => h("th", { scope: "col", class: kind }, title));
  render(
    byId("services"),
    h(
      "table",
      { class: "rows", "aria-labelledby": "services-title" },
      h("thead", {}, h("tr", {}, headings)),
      found.map(([name, places]) => service(name, places, chosen.get(name) ?? areFew)),
    ),
  );
}

/**
 * @param {string} name
 * @param {Place[]} places
 * @param {boolean} isOpen
 */
function service(name, places, isOpen) {
  const locations = places.flatMap(({ location }) => location ?? []);
  const offered = locations.filter((each) => each.standing === "offered" && !each.ejected_at).length;
  const total = (/** @type {"requests" | "capacity" | "requests_per_s" | "weight"} */ field) =>
    sum(locations.map((each) => each[field]));
  const onclick = () => {
    chosen.set(name, !isOpen);
    showServices();
  };
  const tone = offered === places.length ? "ok" : offered ? "warn" : "bad";
  const weights = total("weight");
  return h(
    "tbody",
    { key: name },
    h(
      "tr",
      { class: "total" },
      h(
        "th",
        { scope: "row", class: "service" },
        h("button", { type: "button", "aria-expanded": String(isOpen), title: name, onclick }, name),
      ),
      h("td", { class: "state" }, mark(tone), `${offered} of ${places.length}`),
      figures(total("requests_per_s"), total("requests"), total("capacity"), mean(locations.map((each) => each.load))),
      errorsCell(errorRateOf(locations)),
      ["weight", "share", "why"].map((kind) => h("td", { class: kind })),
    ),
    isOpen && places.map((each) => place(each, weights)),
  );
}

/**
 * Return the error rate of a service: that of each location counts by its calls, if all of them tell those.
 * @param {Location[]} locations
 */
function errorRateOf(locations) {
  const known = locations.filter((each) => each.error_rate !== null);
  const calls = known.every((each) => each.requests_per_s !== null) && sum(known.map((each) => each.requests_per_s));
  if (!calls) return mean(known.map((each) => each.error_rate));
  return (sum(known.map((each) => (each.error_rate ?? 0) * (each.requests_per_s ?? 0))) ?? 0) / calls;
}

/**
 * @param {Place} entry
 * @param {number | null} weights Those of the service together.
 */
function place({ name, location }, weights) {
  const standing = location?.ejected_at ? "ejected" : location?.standing;
  const state = standing ?? words(cluster.members.get(name)?.state ?? "unknown").replace("serving", "pending");
  const tone = standing === "offered" ? "ok" : standing === "ejected" ? "bad" : location ? "warn" : toneOf(name);
  const share =
    typeof location?.weight === "number" && weights ? `${decimal((100 * location.weight) / weights, 1)}%` : NOTHING;
  const detail = detailOf(location, tone);
  return h(
    "tr",
    { key: name },
    h("th", { scope: "row", class: "service location" }, memberLink(name)),
    h("td", { class: "state" }, mark(tone), state),
    figures(location?.requests_per_s, location?.requests, location?.capacity, location?.load),
    errorsCell(location?.error_rate),
    h("td", { class: "weight number" }, decimal(location?.weight, 1)),
    h("td", { class: "share number" }, share),
    h("td", { class: "why muted", title: detail }, detail),
  );
}

/**
 * Return the address of a location, and why clients do not get it.
 * @param {Location | undefined} location
 * @param {import("./cluster.js").Tone} tone
 */
function detailOf(location, tone) {
  if (!location) return tone === "unknown" ? "" : "not registered";
  if (location.ejected_at) return `${location.address}: ${location.ejection}`;
  return location.standing === "offered" ? location.address : `${location.address}: ${location.reason}`;
}

/** @param {(number | null | undefined)[]} numbers */
function figures(...[rate, requests, capacity, load]) {
  const running = typeof requests === "number" ? `${decimal(requests)} of ${decimal(capacity)}` : NOTHING;
  return [
    h("td", { class: "rate number" }, decimal(rate, 1)),
    h("td", { class: "running number" }, running),
    h("td", { class: "load number" }, loadBar(load)),
  ];
}

export function showGroups() {
  byId("groups-panel").hidden = !cluster.groups.length;
  render(byId("groups"), h("ul", {}, cluster.groups.map(group)));
}

/** @param {import("./cluster.js").Group} each */
function group({ group: name, leader, member, since, why, members }) {
  const term = since ? ` for ${age(since)}` : "";
  const leading = leader && [member ? memberLink(member) : h("bdi", {}, leader), ` leads${term}`];
  return h(
    "li",
    { class: "problem" },
    mark(leader ? "ok" : why ? "bad" : "idle"),
    h(
      "div",
      {},
      h(
        "p",
        { class: "line" },
        h("b", { class: "cut", title: name }, name),
        h("span", { class: "muted", title: members.join(", ") }, counted(members.length, "member")),
      ),
      h("p", { title: leader && why }, leading || (why ? `no leader: ${why}` : "holds no elections")),
    ),
  );
}
