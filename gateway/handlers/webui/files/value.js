// Shows the value of a key. A large one is read and shown in parts, so that the page stays responsive.
import { numberedLines } from './code.js';
import { linkToComparison } from './compare.js';
import { deleteButton } from './delete.js';
import { button, explain, make, scrollBox, size, visible } from './dom.js';
import { edit, editCommand } from './edit.js';
import { encodingOf, isUTF16, textOf } from './encoding.js';
import { isFolder, linkTo, reloadFolder } from './folder.js';
import { follow } from './follow.js';
import { indented, isCompactJSON } from './json.js';
import { describe, download, hexOf, previewBytes, readAll, readCurrent } from './kv.js';
import { lockWarning } from './lock.js';
import { offsetOf, placeAt, placeInBox, showInBox } from './place.js';
import { searchedPattern } from './search.js';

const maxEditBytes = 1 << 20; // bytes
const pollBytesPerMs = 256; // nodes send a value to the gateway even if it hasn't changed

const displayed = new WeakMap(); // the value in each container; none after an error
const loading = new WeakSet(); // the containers whose value showValue is reading

// notice reports the result of the last action. It is a live region, and is reused so that screen
// readers announce it.
export const notice = make('p', { role: 'status' });

// showValue shows the value of a key in container, with what as the notice: a text or a node. It opens at place, or else
// at the match of the search.
export async function showValue(key, container, what = '', place = null) {
  notice.replaceChildren(what);
  loading.add(container);
  try {
    const value = await readCurrent(key, maxEditBytes);
    const folder = key.endsWith('/') ? key : `${key}/`;
    show({ ...value, folder: value.version === null && await isFolder(folder) && folder }, container, place);
  } catch (problem) {
    displayed.delete(container);
    container.replaceChildren(make('p', { role: 'alert' }, explain('Can\'t load the value', problem)));
  }
  loading.delete(container);
}

// showWritten shows a value that the user has changed, and with reloadList also the key list.
export async function showWritten(key, container, what, reloadList, place) {
  if (!container.isConnected) { // the user has opened another key meanwhile
    return;
  }
  await showValue(key, container, what, place);
  container.querySelector('button, .button')?.focus({ preventScroll: true }); // the focused button is gone
  if (reloadList) {
    reloadFolder();
  }
}

function show(value, container, place) {
  displayed.set(container, value);
  container.dispatchEvent(new CustomEvent('shown', { detail: value }));
  if (value.folder) {
    container.replaceChildren(make('p', {}, 'This is a folder. No key has this name.'),
      make('a', { class: 'button', href: linkTo('folder', value.folder) }, 'Open the folder'));
    return;
  }
  if (value.version === null) {
    container.replaceChildren(make('p', {}, 'This key doesn\'t exist.'),
      make('a', { class: 'button', href: linkTo('new', value.key) }, 'Create it'));
    return;
  }
  const encoding = encodingOf(value);
  const text = textOf(value, encoding);
  const actions = make('p', { class: 'actions' });
  const done = (reloadList) => (what, at) => showWritten(value.key, container, what, reloadList, at);
  const shown = scrollBox('Value');
  container.replaceChildren(...lockWarning(value, 'read'), shown, actions);
  if (text === null) {
    shown.append(hexOf(value));
  } else if (value.size <= previewBytes) {
    showCode(shown, text, actions, place);
  } else {
    showText(shown, value, text, actions, place ?? matchIn(text));
  }
  if (encoding === 'UTF-8' && value.whole) {
    actions.prepend(button('Edit', () => edit(value, text, placeInBox(shown, matchIn(text)), container, done(false))));
  } else if (encoding !== 'UTF-8' && text !== null) {
    actions.after(make('p', { class: 'where' }, 'This value isn\'t UTF-8, so it can\'t be edited here. Use ',
      editCommand(value.key), ', which keeps its encoding.'));
  }
  actions.append(button('Download', () => download(value)),
    make('a', { class: 'button', href: linkToComparison(value.key) }, 'Compare'),
    deleteButton(value, actions, done(true)),
    make('span', {}, describe(value),
      text === null || value.whole ? '' : ', too large to edit here'));
}

// followValue keeps the value in container up to date.
export const followValue = (key, container) => follow(container, async () => {
  const old = displayed.get(container);
  if (isInUse(container) && container.querySelector('.outdated')) {
    return 0;
  }
  const now = await readCurrent(key, maxEditBytes, old?.version ? { 'If-None-Match': old.version } : {})
    .catch((problem) => (problem.status === 304 ? old : Promise.reject(problem)));
  // The user's own write shows its result itself. Meanwhile its button is disabled, or the value is loading.
  const superseded = displayed.get(container) !== old || container.querySelector('[aria-disabled]') ||
    loading.has(container);
  if (now.version !== old?.version && container.isConnected && !superseded) {
    showChanged(now, container);
  }
  return (now.size ?? 0) / pollBytesPerMs;
});

// isInUse reports whether the user edits the value, is about to delete it, or has selected a part.
const isInUse = (container) => container.querySelector('form, #confirm') ||
  (!getSelection().isCollapsed && container.querySelector('pre')?.contains(getSelection().anchorNode));

// showChanged shows somebody else's write, and keeps the focus and the scroll position. A value that is
// in use only gets a remark, so a write stays conditional on the version that the user has seen.
function showChanged(value, container) {
  if (isInUse(container)) {
    container.querySelector('.outdated')?.remove();
    container.append(make('p', { class: 'outdated', role: 'alert' },
      `Somebody else has ${value.version ? 'changed' : 'deleted'} this key in the meantime.`));
    return;
  }
  const nameOf = (control) => control.ariaLabel ?? control.textContent;
  const focused = container.contains(document.activeElement) && nameOf(document.activeElement);
  const { scrollLeft = 0, scrollTop = 0 } = container.querySelector('pre') ?? {};
  notice.textContent = displayed.has(container) ? 'The key has just changed.' : '';
  show(value, container);
  container.querySelector('pre')?.scrollTo(scrollLeft, scrollTop);
  [...container.querySelectorAll('pre, button, .button')].find((control) => nameOf(control) === focused)
    ?.focus({ preventScroll: true });
}

// matchIn returns the place of what the user has searched the values for, if a text has it.
function matchIn(text) {
  const match = searchedPattern()?.exec(text);
  return match && placeAt(text, match.index, match[0].length);
}

// showCode fills a box with a short text. JSON on one line is indented, and a button shows it as it is stored.
function showCode(shown, text, actions, place) {
  const readable = (isCompactJSON(text) && indented(text)) || text;
  let isIndented = !matchIn(text) || Boolean(matchIn(readable));
  const toggle = button('', () => {
    isIndented = !isIndented;
    fill();
  });
  function fill() {
    const form = isIndented ? readable : text;
    shown.replaceChildren(...numberedLines(form));
    showInBox(shown, form, place ?? matchIn(form) ?? { line: 0 });
    toggle.textContent = isIndented ? 'Show as stored' : 'Show indented';
  }
  fill();
  if (readable !== text) {
    actions.append(toggle);
  }
}

// showText fills a box with the first part of a text, which includes place. A button shows twice as much.
function showText(shown, value, text, actions, place) {
  const encoding = encodingOf(value);
  const above = place ? text.slice(0, offsetOf(text, place)) : '';
  const bytesAbove = isUTF16(encoding) ? 2 * above.length : new Blob([above]).size;
  let at = 0;
  let shownLength = 0; // characters
  const more = button('', async () => {
    const end = Math.max(2 * at, Math.min(bytesAbove + previewBytes, value.bytes.length));
    if (end > value.bytes.length && !value.whole) {
      Object.assign(value, await readAll(value));
    }
    at = Math.min(end, value.size);
    const beginning = textOf({ bytes: value.bytes.subarray(0, at), whole: at === value.size }, encoding);
    shown.append(...visible(beginning.slice(shownLength)));
    shownLength = beginning.length;
    more.textContent = `Show more than ${size(at)}`;
    more.hidden = at === value.size;
  });
  actions.append(more);
  more.click();
  if (place) {
    showInBox(shown, text, place);
  } else if (searchedPattern() && !value.whole) {
    notice.textContent ||= `The first ${size(value.bytes.length)} have no match.`;
  }
}
