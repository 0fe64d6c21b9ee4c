// Shows the value of a key. A large one is read and shown in parts, so that the page stays responsive.
import { deleteButton } from './delete.js';
import { make, size, visible } from './dom.js';
import { edit } from './edit.js';
import { linkTo, reloadFolder } from './folder.js';
import { previewBytes, octetStream, read, readAll, textOf } from './kv.js';

const maxEditBytes = 1 << 20; // bytes

// notice reports the result of the last action. It is a live region, and is reused so that screen
// readers announce it.
export const notice = make('p', { role: 'status' });

// showValue shows the value of a key in container, with what as the notice.
export async function showValue(key, container, what = '') {
  notice.textContent = what;
  try {
    show(await read(key, maxEditBytes), container);
  } catch (problem) {
    if (problem.status === 404) {
      container.replaceChildren(make('p', {}, 'This key doesn\'t exist.'),
        make('a', { class: 'button', href: linkTo('new', key) }, 'Create it'));
    } else {
      container.replaceChildren(make('p', {}, `Can't load the value: ${problem.message}`));
      return;
    }
  }
  container.dispatchEvent(new Event('shown'));
}

// showWritten shows a value that the user has changed, and with reloadList also the key list.
export async function showWritten(key, container, what, reloadList) {
  if (!container.isConnected) { // the user has opened another key meanwhile
    return;
  }
  await showValue(key, container, what);
  container.querySelector('button, .button')?.focus({ preventScroll: true }); // the focused button is gone
  if (reloadList) {
    reloadFolder(key);
  }
}

// describe returns a value's size, type, expiry time and flags.
export const describe = (value) => (value.version === null ? 'no value' : [size(value.size),
  ...(value.type === octetStream ? [] : [value.type]),
  ...(value.expires ? [`expires ${new Date(value.expires).toLocaleString()}`] : []),
  ...(value.flags ? [`flags ${value.flags}`] : []),
  ...(textOf(value) === null ? ['binary'] : [])].join(', '));

function show(value, container) {
  const text = textOf(value);
  const actions = make('p', { class: 'actions' });
  const done = (reloadList) => (what) => showWritten(value.key, container, what, reloadList);
  container.replaceChildren(text === null ? hexDump(value) : textBox(value, actions), actions);
  if (value.whole && text !== null) {
    actions.prepend(button('Edit', () => edit({ ...value, text }, container, done(false))));
  }
  actions.append(button('Download', () => download(value)), deleteButton(value, actions, done(true)),
    make('span', {}, describe(value),
      text === null || value.whole ? '' : ', too large to edit here'));
  if (value.whole && value.size <= previewBytes) {
    follow(value, container, actions);
  }
}

// follow polls a value while it is displayed, and shows it again once it has changed.
async function follow({ key, version }, container, shown) {
  for (;;) {
    await new Promise((resolve) => setTimeout(resolve, 5000));
    if (!shown.isConnected) {
      return;
    }
    const status = document.hidden ? 304 : await read(key, 0, { 'If-None-Match': version })
      .then(() => 200, (problem) => problem.status);
    if (shown.isConnected && (status === 200 || status === 404)) {
      showValue(key, container, 'The key has just changed.');
      return;
    }
  }
}

export function button(text, action) {
  const b = make('button', { type: 'button' }, text);
  b.addEventListener('click', async () => {
    b.disabled = true;
    try {
      await action();
    } catch (problem) {
      b.after(make('span', { role: 'alert' }, problem.status === 412
        ? 'The value has changed: open the key again.' : `Failed: ${problem.message}`));
    }
    b.disabled = false;
  });
  return b;
}

export const box = (...text) => make('pre', { tabindex: 0, 'aria-label': 'Value' }, ...text);

export function hexDump({ bytes, size: all }) {
  const first = Array.from(bytes.subarray(0, 256), (b) => b.toString(16).padStart(2, '0'));
  return box(`${first.join(' ')}${all > first.length ? ' …' : ''}`);
}

// textBox shows the first part of a text, and a button for more, which shows twice as much.
function textBox(value, actions) {
  const decoder = new TextDecoder('utf-8', { ignoreBOM: true });
  const shown = box();
  let at = 0;
  const more = button('', async () => {
    const end = Math.max(2 * at, previewBytes);
    if (end > value.bytes.length && !value.whole) {
      Object.assign(value, await readAll(value));
    }
    shown.append(...visible(decoder.decode(value.bytes.subarray(at, end), { stream: true })));
    at = Math.min(end, value.size);
    more.textContent = `Show more than ${size(at)}`;
    more.hidden = at === value.size;
  });
  actions.append(more);
  more.click();
  return shown;
}

export async function download(value) {
  const { bytes } = await readAll(value);
  const file = new Blob([bytes], { type: octetStream }); // otherwise browsers change the name
  const link = make('a', {
    href: URL.createObjectURL(file), download: value.key.split('/').pop() || 'value',
  });
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), 60_000); // the browser may ask the user first
}
