// DOM helpers. Keys and values only ever become text nodes: nothing here, or elsewhere in the page,
// parses a string as HTML.
import { byteOf } from './encoding.js';
import { isFocusLost } from './focus.js';

const svgSpace = 'http://www.w3.org/2000/svg';
const svgTags = ['g', 'path', 'text', 'title', 'tspan', 'polyline', 'polygon'];

export const find = (selector) => document.querySelector(selector);

// make returns an element. Attributes that are false or null are left out.
export function make(tag, attributes = {}, ...children) {
  const element = svgTags.includes(tag)
    ? document.createElementNS(svgSpace, tag) : document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (value !== false && value != null) {
      element.setAttribute(name, value === true ? '' : value);
    }
  }
  element.append(...children);
  return element;
}

// setDisabled disables or enables a button. Unlike the attribute disabled, it lets the button keep the focus.
export function setDisabled(control, disabled) {
  control.ariaDisabled = disabled ? 'true' : null;
}

// button returns a button of a class. It is disabled while its action runs, and shows the error if that fails.
export function button(text, action, kind) {
  const b = make('button', { type: 'button', class: kind }, text);
  let error;
  b.addEventListener('click', async (event) => {
    const isDoubleClick = kind === 'save' && event.detail > 1; // on the button that this one replaced: it confirms nothing
    if (b.ariaDisabled || isDoubleClick) {
      return;
    }
    setDisabled(b, true);
    error?.remove();
    try {
      await action();
    } catch (problem) {
      error = make('span', { role: 'alert' }, problem.status === 412
        ? 'The value has changed: open the key again.' : explain('Failed', problem));
      b.after(error);
    }
    setDisabled(b, false);
  });
  return b;
}

// cancelButton returns a button that Escape also presses: see keyboard.js.
export const cancelButton = (text, action) => button(text, action, 'cancel');

// moreButton returns a button that adds rows to a list. If addRows hides or removes the button, the first new row gets
// the focus.
export function moreButton(text, list, addRows) {
  const more = button(text, async () => {
    const oldRows = new Set(list.children);
    await addRows();
    if (!more.checkVisibility() && isFocusLost()) {
      [...list.children].find((row) => !oldRows.has(row))?.querySelector('a, summary')?.focus();
    }
  });
  return more;
}

// confirmation returns an empty panel for a question and its buttons, one of which must be a cancelButton.
export const confirmation = (label) => make('div', { class: 'confirm', role: 'group', 'aria-label': label });

// scrollBox returns a <pre> that the keyboard can scroll.
export const scrollBox = (label, ...content) => make('pre', { tabindex: 0, role: 'group', 'aria-label': label }, ...content);

// setRows is replaceChildren that doesn't touch the rows that stay, so they keep focus and selection.
export function setRows(list, rows) {
  const wanted = new Set(rows);
  [...list.children].filter((child) => !wanted.has(child)).forEach((child) => child.remove());
  rows.reduceRight((next, child) => (child.parentNode ? child : list.insertBefore(child, next)), null);
}

const shown = new WeakMap();

// changed reports whether data differs from the last call for this element. Callers skip unchanged
// content, because rendering it again would clear a selection or interrupt a screen reader.
export function changed(element, data) {
  const text = JSON.stringify(data);
  const before = shown.get(element);
  shown.set(element, text);
  return text !== before;
}

// The group matches the stand-ins for invalid bytes: see encoding.js.
const unseen = /([\udc80-\udcff]+)|(?:[^\P{C}\n\t\udc80-\udcff]|[^\P{Z} ])+/gu;

// visible returns text as nodes, with a marker in place of control characters, bidirectional
// overrides, characters that only look like a space, and bytes that aren't UTF-8.
export function visible(text) {
  const parts = [];
  let from = 0;
  for (const { 0: found, 1: bytes, index } of text.matchAll(unseen)) {
    parts.push(text.slice(from, index),
      bytes ? invalidBytes(bytes) : make('span', { class: 'unseen' }, nameOf(found)));
    from = index + found.length;
  }
  return [...parts, text.slice(from)];
}

// The style sheet draws a box around these escapes, so that they don't look like the same characters in a text.
const invalidBytes = (standIns) => make('span', { class: 'unseen bytes', title: 'Bytes that are not valid UTF-8' },
  Array.from(standIns, (standIn) => `\\x${byteOf(standIn).toString(16)}`).join(''));

// visibleName is visible for the name of a key or folder. It also marks spaces at either end, and lets lines break
// after slashes.
export function visibleName(name) {
  const [, before, middle, after] = name.match(/^( *)(.*?)( *)$/s);
  const marker = (spaces) => (spaces ? [make('span', { class: 'unseen' }, '␣'.repeat(spaces.length))] : []);
  const segments = middle.split(/(?<=\/)/)
    .map((segment) => make('span', { class: 'segment' }, ...visible(segment)));
  return [...marker(before), ...segments, ...marker(after)];
}

// prose is visible for a message of the gateway, in which commands stand between backticks.
export const prose = (text) => text.split(/`([^`]+)`/)
  .flatMap((part, i) => (i % 2 === 1 ? make('code', {}, ...visible(part)) : visible(part)));

// explain returns a sentence that says what has failed, and why.
export const explain = (what, problem) => make('span', {}, `${what}: `, ...prose(problem.message), '.');

const maxNames = 1024; // as many as one request changes, so that a confirmation names them all

// names lists keys without their folder, each with what note returns for it.
export function names(folder, entries, note = () => '', label = 'Keys') {
  const rest = entries.length - maxNames;
  return make('ul', { class: 'names', tabindex: 0, 'aria-label': label },
    ...entries.slice(0, maxNames).map((entry) => make('li', {},
      ...visibleName(entry.key.slice(folder.length) || entry.key), ' ', make('span', { class: 'note' }, note(entry)))),
    ...(rest > 0 ? [make('li', { class: 'note' }, `and ${integer.format(rest)} more`)] : []));
}

// gatewayFlag points a command to this gateway: the user's shell may be set up for another cluster.
export const gatewayFlag = ['-gateway', new URL('.', location).href.slice(0, -1)];

// quoted quotes a word for the shell: it may contain spaces or a command substitution.
const quoted = (word) => (/^[\w./:-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);

// command returns a shell command with the names of keys or folders as its last arguments. Empty ones are left out.
export function command(words, ...keys) {
  const endOfFlags = keys.some((key) => key.startsWith('-')) && '--';
  return make('code', {}, ...visible([...words, endOfFlags, ...keys].filter(Boolean).map(quoted).join(' ')));
}

function nameOf(characters) {
  return Array.from(characters, (c) => {
    const code = c.codePointAt(0);
    return code < 0x20 ? String.fromCodePoint(0x2400 + code) // its Unicode control picture, such as ␍
      : `‹${code.toString(16).toUpperCase().padStart(4, '0')}›`;
  }).join('');
}

// size formats a number of bytes.
export function size(bytes) {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB'];
  let unit = 0;
  for (; bytes >= 1024 && unit < units.length - 1; unit++) {
    bytes /= 1024;
  }
  return `${unit === 0 ? bytes : bytes.toFixed(1)} ${units[unit]}`;
}

export const integer = new Intl.NumberFormat('en', { maximumFractionDigits: 0 });

// rate formats a number of events per second.
export const rate = (n) => (n === 0 || n >= 10 ? integer.format(n) : n.toFixed(1));

// count formats a number with its noun, such as "1 key" or "3,000 keys".
export const count = (n, one, many = `${one}s`) => `${integer.format(n)} ${n === 1 ? one : many}`;
