// The address of each view. It is all in the fragment, so the page works below any path of a proxy.
// Alerts link to these addresses, and people keep them: they must stay valid.

import { cluster, qualifyAgent } from "./cluster.js";
import { requestDraw } from "./dom.js";
import { escapePattern } from "./text.js";

/** Return the values in the page's address. */
export function getAddress() {
  return new URLSearchParams(location.hash.slice(1));
}

/**
 * Return the URL that has these values. It leaves out empty ones.
 * @param {Record<string, string | number | null | undefined | false>} values
 */
export function buildUrl(values) {
  const entries = Object.entries(values).flatMap(([name, value]) => (value ? [[name, String(value)]] : []));
  return `#${new URLSearchParams(entries)}`;
}

/**
 * Return the URL that opens a member, or its job.
 * @param {string} name
 */
export function buildMemberUrl(name) {
  const member = cluster.members.get(name);
  return buildUrl(
    member?.job ? { view: "job", job: qualifyAgent(member.agent, member.cluster_host) } : { member: name },
  );
}

/**
 * Return the URL of a host's events.
 * @param {string} host
 */
export function buildHostUrl(host) {
  return buildUrl({ view: "events", host });
}

/**
 * Return the URL of a host's deploys, or of one of them.
 * @param {string} host
 * @param {number | null} [number]
 */
export function buildDeployUrl(host, number) {
  return buildUrl({ view: "deploys", number, host });
}

/**
 * Return the names in a field for members and agents. Spaces and commas separate them, except within quotes, and
 * within the name of one of the cluster's agents.
 * @param {string | null} text
 */
export function splitSelectors(text) {
  const agents = new Set(Array.from(cluster.agents.values(), ({ agent }) => agent));
  const longestFirst = [...agents].sort((one, other) => other.length - one.length);
  const known = longestFirst.map((agent) => String.raw`${escapePattern(agent)}(?:[/@][^\s,]*|(?![^\s,]))`);
  const selector = new RegExp([...known, '"([^"]+)"', String.raw`[^\s,]+`].join("|"), "g");
  return Array.from((text ?? "").matchAll(selector), ([whole, quoted]) => quoted ?? whole);
}

/**
 * Return a name so that `splitSelectors` keeps it whole, even if the cluster no longer has its agent.
 * @param {string} name
 */
export function quoteSelector(name) {
  return /[\s,]/.test(name) && !name.includes('"') ? `"${name}"` : name;
}

/**
 * Make a form write its fields into the address of a view. Return the function that fills it from the address.
 * @param {HTMLElement} element
 * @param {string} view
 * @param {() => void} close Ends the view's request, so that the same values are read again.
 */
export function bindFormToAddress(element, view, close) {
  const form = /** @type {HTMLFormElement} */ (element);
  const fields = /** @type {HTMLInputElement[]} */ ([...form.querySelectorAll("[name]")]);
  /** @param {HTMLInputElement} field */
  const readField = (field) =>
    field.type === "checkbox" ? field.checked !== field.defaultChecked && String(field.checked) : field.value;
  const submit = () =>
    location.assign(buildUrl({ view, ...Object.fromEntries(fields.map((each) => [each.name, readField(each)])) }));
  form.addEventListener("change", submit);
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    submit();
    close();
    requestDraw();
  });
  /** @type {Map<HTMLInputElement, string | null>} */
  const filledValues = new Map();
  return () => {
    const address = getAddress();
    for (const field of fields) {
      const value = address.get(field.name);
      // What the user is typing stays, unless the address has changed that field.
      if (filledValues.get(field) === value) continue;
      filledValues.set(field, value);
      if (field.type === "checkbox") field.checked = value === null ? field.defaultChecked : value === "true";
      else field.value = value ?? "";
    }
  };
}
