// Views describe elements with `h`, and `render` changes only what differs. So focus, selection and scrolling stay.
// Every text becomes a text node here: no text is ever read as markup.

import { escapeUnprintable } from "./text.js";

/**
 * @typedef {Record<string, any>} Props Attributes, handlers (`onclick`), a `key` among siblings, and variables
 *   for the style sheet (`--part`).
 * @typedef {{tag: string, props: Props, children: (View | string)[]}} View
 * @typedef {View | string | false | null | undefined} Item
 * @typedef {Item | Item[]} Child
 */

const SVG = "http://www.w3.org/2000/svg";
const DOWNLOAD_START_MS = 60_000;

/** @type {WeakMap<Node, View | string>} The view that each node was last rendered from. */
const viewsByNode = new WeakMap();

/**
 * Describe an element. The name is the usual one, from hyperscript.
 * @param {string} tag
 * @param {Props} props
 * @param {Child[]} children
 * @returns {View}
 */
export function h(tag, props, ...children) {
  return { tag, props, children: flattenChildren(children) };
}

/**
 * Return an element of index.html.
 * @param {string} id
 */
export function getElement(id) {
  return /** @type {HTMLElement} */ (document.getElementById(id));
}

/**
 * Update an element so that it has these children.
 * @param {Element} parent
 * @param {Child[]} children
 */
export function render(parent, ...children) {
  updateChildren(parent, flattenChildren(children));
}

/** Have the page drawn again soon. */
export function requestDraw() {
  dispatchEvent(new Event("drawrequest"));
}

/**
 * Have the browser save a text as a file.
 * @param {string} name
 * @param {string[]} parts
 */
export function saveFile(name, parts) {
  const href = URL.createObjectURL(new Blob(parts, { type: "text/plain" }));
  Object.assign(document.createElement("a"), { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), DOWNLOAD_START_MS);
}

/**
 * Return the width of the widest of some texts in an element's font, in pixels.
 * @param {Element} element
 * @param {Iterable<string>} texts
 */
export function measureWidestText(element, texts) {
  const context = /** @type {OffscreenCanvasRenderingContext2D} */ (new OffscreenCanvas(1, 1).getContext("2d"));
  const { fontSize, fontFamily } = getComputedStyle(element);
  context.font = `600 ${fontSize} ${fontFamily}`;
  return Math.ceil(Math.max(0, ...Array.from(texts, (each) => context.measureText(each).width)));
}

/** @param {Child[]} children */
function flattenChildren(children) {
  return /** @type {(View | string)[]} */ (children.flat().filter(Boolean));
}

/**
 * @param {View | string | undefined} view
 * @param {number} index
 */
function computeKey(view, index) {
  return typeof view === "object" ? `${view.tag} ${view.props.key ?? index}` : `text ${index}`;
}

/**
 * @param {Element} parent
 * @param {(View | string)[]} views
 */
function updateChildren(parent, views) {
  // A fast log makes thousands of new elements, which have nothing to compare.
  if (!parent.hasChildNodes()) {
    for (const view of views) patchNode(parent.appendChild(createNode(view, parent)), view);
    return;
  }
  const children = parent.childNodes;
  const hasSameKey = (/** @type {View | string} */ view, /** @type {number} */ index) =>
    computeKey(view, index) === computeKey(viewsByNode.get(children[index]), index);
  if (children.length === views.length && views.every(hasSameKey)) {
    for (const [index, view] of views.entries()) patchNode(children[index], view);
    return;
  }
  const unusedNodes = new Map(Array.from(children, (node, index) => [computeKey(viewsByNode.get(node), index), node]));
  const nodes = views.map((view, index) => {
    const node = unusedNodes.get(computeKey(view, index)) ?? createNode(view, parent);
    unusedNodes.delete(computeKey(view, index));
    patchNode(node, view);
    return node;
  });
  for (const node of unusedNodes.values()) node.remove();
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
function createNode(view, parent) {
  if (typeof view === "string") return document.createTextNode("");
  const isSvg = view.tag === "svg" || parent.namespaceURI === SVG;
  return isSvg ? document.createElementNS(SVG, view.tag) : document.createElement(view.tag);
}

/**
 * @param {ChildNode} node
 * @param {View | string} view
 */
function patchNode(node, view) {
  const before = viewsByNode.get(node);
  if (view === before) return;
  viewsByNode.set(node, view);
  if (typeof view === "string") {
    node.nodeValue = escapeUnprintable(view);
    return;
  }
  const element = /** @type {HTMLElement} */ (node);
  const old = typeof before === "object" ? before.props : {};
  for (const name in { ...old, ...view.props }) {
    if (name !== "key" && view.props[name] !== old[name]) setProp(element, name, view.props[name]);
  }
  updateChildren(element, view.children);
}

/**
 * @param {HTMLElement} element
 * @param {string} name
 * @param {any} value
 */
function setProp(element, name, value) {
  if (name.startsWith("on")) Object.assign(element, { [name]: value ?? null });
  else if (name.startsWith("--")) element.style.setProperty(name, value ?? null);
  else if (value === undefined || value === null || value === false) element.removeAttribute(name);
  else element.setAttribute(name, value === true ? "" : escapeUnprintable(String(value)));
}
