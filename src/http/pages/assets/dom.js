// Describes the page as a tree of plain objects, and changes the document only where it differs from that tree. Focus, selection and
// open details therefore survive an update. A string always becomes a text node, never markup.

/**
 * @typedef {{tag: string, attributes: Object<string, ?(string|number)>, children: Array<Tree|string>}} Tree
 * @typedef {Tree|string|false|null|undefined|Array<Content>} Content
 */

const SVG = 'http://www.w3.org/2000/svg';

/** The strokes of each icon, in a square of 24. Each state has its own shape, so that none depends on color. */
const ICONS = {
  good: 'M12 2a10 10 0 1 0 0 20 10 10 0 0 0 0-20M7.5 12.5l3 3 6-7',
  warn: 'M12 3 2 21h20zM12 10v5M12 18v.01',
  bad: 'M8 2h8l6 6v8l-6 6H8l-6-6V8zM9 9l6 6M15 9l-6 6',
  stale: 'M12 2a10 10 0 1 0 0 20 10 10 0 0 0 0-20M12 6.5V12l4 2.5',
  hint: 'M12 2a10 10 0 1 0 0 20 10 10 0 0 0 0-20M12 11v6M12 7.5v.01',
};

/** @type {WeakMap<Node, Tree>} The tree that each element was last made to match. */
const shown = new WeakMap();

/**
 * Describes an element. The attribute `key` identifies it among its siblings, and attributes that begin with `--` are CSS properties.
 * @param {string} tag The element's name.
 * @param {Object<string, ?(string|number)>} attributes The attributes. Those that are null are omitted.
 * @param {...Content} children The content. Values that are false or missing are omitted.
 * @returns {Tree} The description.
 */
export function h(tag, attributes, ...children) {
  return { tag, attributes, children: children.flat(Infinity).filter(Boolean) };
}

/**
 * @param {string} name A key of `ICONS`.
 * @returns {Tree} A decorative icon.
 */
export function icon(name) {
  return h('svg', { class: 'icon', viewBox: '0 0 24 24', 'aria-hidden': 'true' }, h('path', { d: ICONS[name] }));
}

/**
 * @param {string} text A message of the daemon.
 * @returns {Content} The text, with the parts in backticks as code.
 */
export function prose(text) {
  const parts = text.split('`');
  return parts.length % 2 === 0 ? text : parts.map((part, at) => (at % 2 === 1 ? h('code', {}, part) : part));
}

/**
 * Makes the children of an element match their descriptions.
 * @param {Element} parent The element.
 * @param {Array<Tree|string>} children The descriptions.
 * @returns {void}
 */
export function patch(parent, children) {
  const unused = Array.from(parent.childNodes);
  const nodes = children.map((child) => {
    const at = unused.findIndex((node) => fits(node, child));
    return at < 0 ? create(child) : unused.splice(at, 1)[0];
  });
  // Removing first means that no remaining node has to move, which would take its focus away.
  unused.forEach((node) => node.remove());
  nodes.forEach((node, at) => {
    if (parent.childNodes[at] !== node) parent.insertBefore(node, parent.childNodes[at] || null);
    update(node, children[at]);
  });
}

/**
 * @param {Node} node An existing node.
 * @param {Tree|string} child A description.
 * @returns {boolean} Whether the node can be updated to match.
 */
function fits(node, child) {
  if (typeof child === 'string') return node.nodeType === Node.TEXT_NODE;
  const before = shown.get(node);
  return before !== undefined && before.tag === child.tag && before.attributes.key === child.attributes.key;
}

/**
 * @param {Tree|string} child A description.
 * @returns {Node} An empty node of the described kind.
 */
function create(child) {
  if (typeof child === 'string') return document.createTextNode('');
  return ['svg', 'path'].includes(child.tag) ? document.createElementNS(SVG, child.tag) : document.createElement(child.tag);
}

/**
 * @param {Node} node A node that fits the description.
 * @param {Tree|string} child The description.
 * @returns {void}
 */
function update(node, child) {
  if (typeof child === 'string') {
    if (node.data !== child) node.data = child;
    return;
  }
  const before = shown.has(node) ? shown.get(node).attributes : {};
  for (const name of Object.keys({ ...before, ...child.attributes })) {
    const value = child.attributes[name];
    if (name === 'key' || value === before[name]) continue;
    if (name.startsWith('--')) node.style.setProperty(name, value);
    else if (value === null || value === undefined) node.removeAttribute(name);
    else node.setAttribute(name, value);
  }
  shown.set(node, child);
  patch(node, child.children);
}
