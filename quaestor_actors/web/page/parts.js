// Small views that several panels use.

import { buildMemberUrl } from "./address.js";
import { chooseTone, cluster } from "./cluster.js";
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
 * Return a link to a member.
 * @param {string} name
 * @param {import("./dom.js").Props} props
 */
export function buildMemberLink(name, props = {}, text = name) {
  return h("a", { class: "name", href: buildMemberUrl(name), title: name, "aria-label": name, ...props }, text);
}

/**
 * Return the reason that is worth reading; a healthy member has none.
 * @param {string} name
 * @param {import("./cluster.js").Member} member
 */
export function explainState(name, member) {
  const tone = chooseTone(name);
  if (tone === "ok") return "";
  return cluster.problemsByMember.get(name)?.why ?? (tone === "warn" ? member.last_failure : member.reason);
}

/**
 * Return labelled facts, without the empty ones.
 * @param {[string, import("./dom.js").Child][]} facts
 */
export function buildFactList(facts) {
  const known = facts.filter(([, text]) => [text].flat().some(Boolean));
  return h(
    "dl",
    {},
    known.flatMap(([label, text]) => [h("dt", { key: label }, label), h("dd", { key: label }, text)]),
  );
}

/**
 * Return a load as a bar and a number.
 * @param {number | null | undefined} load
 */
export function buildLoadBar(load) {
  const bar =
    typeof load === "number" && h("span", { key: "bar", class: load >= 1 ? "bar warn" : "bar", "--part": load });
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
 * @param {boolean} isRemedy A remedy is all our own text. Others may quote a member, whose backticks stay.
 */
export function highlightCommands(text, isRemedy = false) {
  const pattern = isRemedy ? /`([^`]+)`/ : /`(quaestor [^`]+)`/;
  return text.split(pattern).map((piece, index) => (index % 2 ? h("code", {}, piece) : piece));
}
