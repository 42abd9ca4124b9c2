// Makes elements, and updates the page in place.  Strings only ever become text, never markup.

const SVG = new Set(["svg", "path"]);

export const byId = (id) => document.getElementById(id);

/** `h("td.number", {colspan: 2}, "text", child)`.  Attributes are optional; false and null are left out. */
export function h(name, ...rest) {
  const [tag, ...classes] = name.split(".").filter(Boolean);
  const element = SVG.has(tag)
    ? document.createElementNS("http://www.w3.org/2000/svg", tag)
    : document.createElement(tag);
  if (classes.length) element.classList.add(...classes);
  const attributes = rest[0]?.constructor === Object ? rest.shift() : {};
  for (const [key, value] of Object.entries(attributes)) element.setAttribute(key, value);
  element.append(...rest.flat(Infinity).filter((it) => it !== false && it != null && it !== ""));
  return element;
}

/** Give `parent` these children.  What is the same stays, and with it focus, selection and scrolling. */
export function show(parent, ...children) {
  update(parent, h("div", children));
}

const identity = (node) => `${node.nodeName} ${node.dataset?.key ?? ""}`;

function update(parent, wanted) {
  const spare = new Map();
  for (const child of parent.childNodes) {
    if (!spare.has(identity(child))) spare.set(identity(child), []);
    spare.get(identity(child)).push(child);
  }
  const pairs = [...wanted.childNodes].map((it) => [spare.get(identity(it))?.shift(), it]);
  for (const gone of [...spare.values()].flat()) gone.remove();
  let next = parent.firstChild;
  for (const [old, fresh] of pairs) {
    if (old && (old === next || isInUse(old))) next = old.nextSibling; // the others move around it
    else parent.insertBefore(old ?? fresh, next);
    if (old) refresh(old, fresh);
  }
}

function refresh(old, fresh) {
  if (old.nodeType === Node.TEXT_NODE) {
    if (old.data !== fresh.data && !isSelected(old)) old.data = fresh.data;
    return;
  }
  for (const name of old.getAttributeNames()) if (!fresh.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of fresh.attributes) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  update(old, fresh);
}

/** Only a selection's ends count: "select all" must not freeze the page. */
function isSelected(node) {
  const { isCollapsed, anchorNode, focusNode } = getSelection();
  const isEnd = (end) => node.contains(end) || (node.nodeType === Node.TEXT_NODE && node.parentNode === end);
  return !isCollapsed && (isEnd(anchorNode) || isEnd(focusNode));
}

const isInUse = (node) => node.contains(document.activeElement) || isSelected(node);
