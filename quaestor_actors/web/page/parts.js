// Small views that several panels use.

import { h } from "./dom.js";
import { decimal, percent } from "./text.js";

/**
 * Return the sign of a tone. The text beside it says the same.
 * @param {import("./cluster.js").Tone} tone
 */
export function mark(tone) {
  return h("span", { class: `mark ${tone}`, "aria-hidden": "true" });
}

/**
 * Return the address that opens a member.
 * @param {string} name
 */
export function addressOf(name) {
  return `#${new URLSearchParams({ member: name })}`;
}

/** Return the member that the page's address opens. */
export function openMember() {
  return new URLSearchParams(location.hash.slice(1)).get("member");
}

/**
 * Return a link to a member. If the name is too long, its number stays in sight.
 * @param {string} name
 * @param {import("./dom.js").Props} props
 */
export function memberLink(name, props = {}, text = name) {
  const slash = text.lastIndexOf("/");
  return h(
    "a",
    { class: "name", href: addressOf(name), title: name, "aria-label": name, ...props },
    h("span", { class: "cut" }, text.slice(0, slash)),
    h("span", {}, text.slice(slash)),
  );
}

/**
 * Return a load as a bar and a number.
 * @param {number | null | undefined} load
 */
export function loadBar(load) {
  const bar = typeof load === "number" && h("span", { key: "bar", class: load >= 1 ? "bar warn" : "bar", part: load });
  return h("span", { class: "load" }, bar, h("span", { key: "number" }, decimal(load, 2)));
}

/**
 * Return the cell of an error rate.
 * @param {number | null | undefined} rate
 */
export function errorsCell(rate) {
  return h("td", { class: rate ? "errors number" : "errors number muted" }, percent(rate));
}

/**
 * Return advice in which commands stand between backticks.
 * @param {string} text
 */
export function withCommands(text) {
  return text.split(/`(quaestor [^`]+)`/).map((piece, place) => (place % 2 ? h("code", {}, piece) : piece));
}
