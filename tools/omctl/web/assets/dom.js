// SPDX-License-Identifier: Apache-2.0
// Views describe the page as trees, and patch() brings the document in line with them. Strings only ever become text
// nodes and attribute values, so nothing that a user or a node has named can turn into markup.

const SVG = "http://www.w3.org/2000/svg";

/** @type {WeakMap<Node, VNode>} What each node of the document was last patched to. */
const rendered = new WeakMap();

/** @param {Child[]} children @param {VNode[]} list @returns {VNode[]} */
function flatten(children, list = []) {
  for (const child of children) {
    if (Array.isArray(child)) flatten(child, list);
    else if (typeof child === "string" || typeof child === "number") {
      list.push({ tag: "#text", props: {}, children: [], text: String(child) });
    } else if (child) list.push(child);
  }
  return list;
}

/**
 * Describes an element. `selector` is a tag with optional classes, such as "td.number". The property "key" identifies
 * an element among its siblings, "style" is an object, and those that begin with "on" are listeners.
 * @param {string} selector
 * @param {Props} props
 * @param {Child[]} children
 * @returns {VNode}
 */
export function h(selector, props = {}, ...children) {
  const [tag, ...classes] = selector.split(".");
  if (classes.length === 0) return { tag, props, children: flatten(children) };
  if (props.class) classes.push(String(props.class));
  return { tag, props: { ...props, class: classes.join(" ") }, children: flatten(children) };
}

/** @param {Event} event */
function dispatch(event) {
  const vnode = rendered.get(/** @type {Node} */ (event.currentTarget));
  const listener = vnode && vnode.props[`on${event.type}`];
  if (typeof listener === "function") listener(event);
}

/** @param {HTMLElement} element @param {unknown} now @param {unknown} before */
function patchStyle(element, now, before) {
  const wanted = /** @type {Record<string, string>} */ (now || {});
  const old = /** @type {Record<string, string>} */ (before || {});
  for (const name of Object.keys({ ...old, ...wanted })) {
    if (wanted[name] !== old[name]) element.style.setProperty(name, wanted[name] || "");
  }
}

/** @param {HTMLElement} element @param {Props} props @param {Props} old */
function patchProps(element, props, old) {
  for (const name of Object.keys(props).concat(Object.keys(old).filter((each) => !(each in props)))) {
    const value = props[name];
    if (name === "key" || (value === old[name] && name !== "value")) continue;
    if (name === "style") patchStyle(element, value, old[name]);
    else if (name.startsWith("on")) element.addEventListener(name.slice(2), dispatch);
    else if (name === "value" && element instanceof HTMLInputElement) {
      if (element.value !== value) element.value = String(value);
    } else if (value === undefined || value === false) element.removeAttribute(name);
    else element.setAttribute(name, value === true ? "" : String(value));
  }
}

/** @param {VNode} vnode @param {Element} parent @returns {Node} */
function create(vnode, parent) {
  if (vnode.tag === "#text") return document.createTextNode("");
  const isSvg = vnode.tag === "svg" || parent.namespaceURI === SVG;
  return isSvg ? document.createElementNS(SVG, vnode.tag) : document.createElement(vnode.tag);
}

/**
 * Returns a function that names each of a list of siblings.
 * @returns {(vnode: VNode) => string}
 */
function identifier() {
  /** @type {Map<string, number>} */
  const seen = new Map();
  return (vnode) => {
    const name = `${vnode.tag} ${vnode.props.key}`;
    const count = seen.get(name) || 0;
    seen.set(name, count + 1);
    return `${name} ${count}`;
  };
}

/** @param {Element} parent @param {VNode[]} children */
function patchChildren(parent, children) {
  const nodes = matchChildren(parent, children);
  let next = parent.firstChild;
  children.forEach((vnode, index) => {
    const node = nodes[index];
    const old = rendered.get(node);
    rendered.set(node, vnode);
    if (node instanceof Element) {
      patchProps(/** @type {HTMLElement} */ (node), vnode.props, old ? old.props : {});
      patchChildren(node, vnode.children);
    } else if (!old || old.text !== vnode.text) node.nodeValue = vnode.text || "";
    if (node === next) next = next.nextSibling;
    else parent.insertBefore(node, next);
  });
}

/**
 * Returns an old or a new node for each child, and removes the old nodes that are left over.
 * @param {Element} parent
 * @param {VNode[]} children
 * @returns {Node[]}
 */
function matchChildren(parent, children) {
  // Nearly always the children are the same as last time.
  /** @type {Node[]} */
  const same = [];
  let each = parent.firstChild;
  for (; each && same.length < children.length; each = each.nextSibling) {
    const [old, now] = [rendered.get(each), children[same.length]];
    if (!old || old.tag !== now.tag || old.props.key !== now.props.key) break;
    same.push(each);
  }
  if (!each && same.length === children.length) return same;

  const nameOld = identifier();
  const names = children.map(identifier());
  const wanted = new Set(names);
  /** @type {Map<string, Node>} */
  const kept = new Map();
  for (const node of [...parent.childNodes]) {
    const vnode = rendered.get(node);
    const name = vnode ? nameOld(vnode) : "";
    if (wanted.has(name)) kept.set(name, node);
    else node.remove();
  }
  return children.map((vnode, index) => kept.get(names[index]) || create(vnode, parent));
}

/** @param {Element} parent @param {Child[]} children */
export function patch(parent, ...children) {
  const focused = document.activeElement;
  patchChildren(parent, flatten(children));
  // An element loses the focus when it changes its place among its siblings.
  if (focused instanceof HTMLElement && focused.isConnected && document.activeElement !== focused) {
    focused.focus({ preventScroll: true });
  }
}

/** @type {Map<string, number>} */
const widths = new Map();

/**
 * Returns the width that the element with this "data-measure" last had.
 * @param {string} name
 * @returns {number}
 */
export function widthOf(name) {
  return widths.get(name) || 600;
}

/** Returns true if a measured element has changed its width, so that the page must be drawn again. */
export function measure() {
  let changed = false;
  for (const element of document.querySelectorAll("[data-measure]")) {
    const name = element.getAttribute("data-measure") || "";
    changed = changed || widths.get(name) !== element.clientWidth;
    widths.set(name, element.clientWidth);
  }
  return changed;
}
