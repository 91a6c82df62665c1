// Small views that several panels use.

import { h } from "./dom.js";
import { formatNumber, formatPercent } from "./text.js";

/**
 * Return the icon of a tone. Screen readers skip it, because the text beside it says the same.
 * @param {import("./cluster.js").Tone} tone
 */
export function buildToneIcon(tone) {
  return h("span", { class: `mark ${tone}`, "aria-hidden": "true" });
}

/**
 * Return the URL that opens a member.
 * @param {string} name
 */
export function buildMemberUrl(name) {
  return `#${new URLSearchParams({ member: name })}`;
}

/** Return the name of the member that the page's URL opens, or null. */
export function getOpenMember() {
  return new URLSearchParams(location.hash.slice(1)).get("member");
}

/**
 * Return a link to a member. If the name is too long, its number stays in sight.
 * @param {string} name
 * @param {import("./dom.js").Props} props
 */
export function buildMemberLink(name, props = {}, text = name) {
  const slash = text.lastIndexOf("/");
  return h(
    "a",
    { class: "name", href: buildMemberUrl(name), title: name, "aria-label": name, ...props },
    h("span", { class: "cut" }, text.slice(0, slash)),
    h("span", {}, text.slice(slash)),
  );
}

/**
 * Return a load as a bar and a number.
 * @param {number | null | undefined} load
 */
export function buildLoadBar(load) {
  const bar = typeof load === "number" && h("span", { key: "bar", class: load >= 1 ? "bar warn" : "bar", part: load });
  return h("span", { class: "load" }, bar, h("span", { key: "number" }, formatNumber(load, 2)));
}

/**
 * Return the cell of an error rate.
 * @param {number | null | undefined} rate
 */
export function buildErrorsCell(rate) {
  return h("td", { class: rate ? "errors number" : "errors number muted" }, formatPercent(rate));
}

/**
 * Return a text with a `code` element for each command that it has between backticks.
 * @param {string} text
 */
export function highlightCommands(text) {
  return text.split(/`(quaestor [^`]+)`/).map((piece, index) => (index % 2 ? h("code", {}, piece) : piece));
}
