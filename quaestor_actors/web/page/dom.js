// Views describe elements with `h`, and `render` changes only what differs. So focus, selection and scrolling stay.
// Every text becomes a text node here: no text is ever read as markup.

import { printable } from "./text.js";

/**
 * @typedef {Record<string, any>} Props Attributes, handlers (`onclick`), a `key` among siblings, and `part`: a number
 *   from 0 to 1 for the style sheet.
 * @typedef {{tag: string, props: Props, children: (View | string)[]}} View
 * @typedef {View | string | false | null | undefined} Item
 * @typedef {Item | Item[]} Child
 */

const SVG = "http://www.w3.org/2000/svg";

/** @type {WeakMap<Node, View | string>} */
const shown = new WeakMap();

/**
 * Describe an element.
 * @param {string} tag
 * @param {Props} props
 * @param {Child[]} children
 * @returns {View}
 */
export function h(tag, props, ...children) {
  return { tag, props, children: present(children) };
}

/**
 * Return an element of index.html.
 * @param {string} id
 */
export function byId(id) {
  return /** @type {HTMLElement} */ (document.getElementById(id));
}

/**
 * Give an element these children.
 * @param {Element} parent
 * @param {Child[]} children
 */
export function render(parent, ...children) {
  update(parent, present(children));
}

/** @param {Child[]} children */
function present(children) {
  return /** @type {(View | string)[]} */ (children.flat().filter(Boolean));
}

/**
 * @param {View | string | undefined} view
 * @param {number} place
 */
function keyOf(view, place) {
  return typeof view === "object" ? `${view.tag} ${view.props.key ?? place}` : `text ${place}`;
}

/**
 * @param {Element} parent
 * @param {(View | string)[]} views
 */
function update(parent, views) {
  const children = parent.childNodes;
  const isAlike = (/** @type {View | string} */ view, /** @type {number} */ place) =>
    keyOf(view, place) === keyOf(shown.get(children[place]), place);
  if (children.length === views.length && views.every(isAlike)) {
    for (const [place, view] of views.entries()) patch(children[place], view);
    return;
  }
  const unused = new Map(Array.from(children, (node, place) => [keyOf(shown.get(node), place), node]));
  const nodes = views.map((view, place) => {
    const node = unused.get(keyOf(view, place)) ?? create(view, parent);
    unused.delete(keyOf(view, place));
    patch(node, view);
    return node;
  });
  for (const node of unused.values()) node.remove();
  let next = parent.firstChild;
  for (const node of nodes) {
    // An element that moves loses the focus, so the others move around it.
    if (node === next || node.contains(document.activeElement)) next = node.nextSibling;
    else parent.insertBefore(node, next);
  }
}

/**
 * @param {View | string} view
 * @param {Element} parent
 * @returns {ChildNode}
 */
function create(view, parent) {
  if (typeof view === "string") return document.createTextNode("");
  const isDrawing = view.tag === "svg" || parent.namespaceURI === SVG;
  return isDrawing ? document.createElementNS(SVG, view.tag) : document.createElement(view.tag);
}

/**
 * @param {ChildNode} node
 * @param {View | string} view
 */
function patch(node, view) {
  const before = shown.get(node);
  if (view === before) return;
  shown.set(node, view);
  if (typeof view === "string") {
    node.nodeValue = printable(view);
    return;
  }
  const element = /** @type {HTMLElement} */ (node);
  const old = typeof before === "object" ? before.props : {};
  for (const name in { ...old, ...view.props }) {
    if (name !== "key" && view.props[name] !== old[name]) setProp(element, name, view.props[name]);
  }
  update(element, view.children);
}

/**
 * @param {HTMLElement} element
 * @param {string} name
 * @param {any} value
 */
function setProp(element, name, value) {
  if (name.startsWith("on")) Object.assign(element, { [name]: value ?? null });
  else if (name === "part") element.style.setProperty("--part", String(Math.min(1, value ?? 0)));
  else if (value === undefined || value === null || value === false) element.removeAttribute(name);
  else element.setAttribute(name, value === true ? "" : printable(String(value)));
}
