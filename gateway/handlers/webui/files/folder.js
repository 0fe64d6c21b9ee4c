// Lists the keys under a prefix (a folder), a page at a time: there may be a hundred thousand.
import { changed, explain, find, make, moreButton, setRows, visibleName } from './dom.js';
import { isFocusLost } from './focus.js';
import { follow } from './follow.js';
import { notesOnConsul } from './inconsul.js';
import { readCurrent } from './kv.js';
import { listNames, needsToken } from './list.js';
import { showTokenForm, token } from './token.js';

const pageSize = 200; // names
const maxPerPage = 10_000; // the gateway's limit
const markInterval = 15_000; // milliseconds after which a move of a folder shows

const container = find('#folder');
let shown = null; // the folder that is listed
let stale = false; // the list is to be loaded again, since it has failed or lacks keys
let openKey = '';

// showFolder shows a folder, such as app/, and marks the key that is open.
export async function showFolder(folder, key, reload) {
  openKey = key;
  if (folder !== shown || key === '' || stale || reload) {
    const hadFocus = document.activeElement.matches('#folder *, #path *');
    [shown, stale] = [folder, false];
    const list = make('ul', { tabindex: -1 });
    find('#path').replaceChildren(...breadcrumbs(folder));
    find('#path').scrollLeft = find('#path').scrollWidth; // the end of a long path
    find('#key').ariaLabel = find('#key').placeholder = folder ? `Find keys in ${folder}` : 'Find keys in all folders';
    container.replaceChildren(list);
    markOpenKey();
    await fill(folder, list);
    list.scrollTop = (list.querySelector('[aria-current]')?.offsetTop ?? 0) - list.clientHeight / 2;
    if (hadFocus && isFocusLost()) { // the link that had the focus is gone
      (list.querySelector('a') ?? list).focus({ preventScroll: true });
    }
  }
  markOpenKey();
}

function markOpenKey() {
  for (const link of document.querySelectorAll('.list a')) {
    link.ariaCurrent = link.dataset.key === openKey ? 'true' : null;
  }
}

export const shownFolder = () => shown;
export const folderOf = (key) => key.slice(0, key.lastIndexOf('/') + 1);

// reloadFolder lists the folder again, after keys were created or deleted.
export function reloadFolder() {
  document.dispatchEvent(new Event('keyschange'));
  return showFolder(shown, openKey, true);
}

// isFolder reports whether there are keys under a prefix. If that is unknown, it reports false.
export const isFolder = (folder) => listNames(folder, { per_page: 1 })
  .then(({ names }) => names.length > 0, () => false);

// breadcrumbs returns a link to each folder above, and to this one.
function breadcrumbs(folder) {
  const names = folder.split('/').slice(0, -1);
  return [make('a', { href: '?' }, 'All keys'), ...names.flatMap((name, i) => [make('span', {}, ' / '),
    make('a', { href: linkTo('folder', names.slice(0, i + 1).join('/') + '/') },
      ...visibleName(name))])];
}

// linkTo returns the page's URL for a key, a folder, or the form for a new key.
export const linkTo = (what, name) => `?${new URLSearchParams({ [what]: name })}`;

const row = (...content) => make('li', {}, ...content);

// fill lists the first names of a folder, and keeps those that are listed up to date.
async function fill(folder, list) {
  let limit = 0;
  let items = new Map(); // by name
  let remarks = [];
  const more = row(moreButton('Show more', list, addPage));
  const failure = row();
  let marked = { names: '', at: 0 }; // when markConsul last ran, and for which names

  async function refresh() {
    const asked = limit;
    const { names, next, filtered } = await readNames(folder, asked);
    const empty = names.length === 0 && !next;
    if (list.isConnected && changed(list, [empty, filtered])) {
      remarks = await remarksOn(folder, empty, filtered);
    }
    if (asked === limit) { // otherwise a longer list is under way
      items = new Map(names.map((name) => [name, items.get(name) ?? item(folder, name)]));
      setRows(list, [...items.values(), ...(next ? [more] : []), ...remarks]);
      if (String(names) !== marked.names || Date.now() - marked.at > markInterval) {
        marked = { names: String(names), at: Date.now() };
        markConsul(folder, items).catch(() => {}); // the list is right without the marks, and a later refresh tries again
      }
    }
  }
  function addPage() {
    limit += pageSize;
    return refresh().catch((problem) => {
      stale = true;
      failure.replaceChildren(make('span', { role: 'alert' }, explain('Can\'t list the keys', problem)));
      list.append(failure);
    });
  }
  await addPage();
  follow(list, refresh);
}

// markConsul adds a note to the rows whose keys are still in Consul.
async function markConsul(folder, items) {
  const notes = await notesOnConsul(folder, [...items.keys()]);
  for (const [name, item] of items) {
    const link = item.querySelector('a');
    const shownNote = link.querySelector('.note');
    if (shownNote?.textContent.trim() !== notes.get(name)) {
      shownNote?.remove();
      if (notes.has(name)) {
        link.append(make('span', { class: 'note', title: 'Keys in Consul have no history, and are in no backup' },
          ` ${notes.get(name)}`));
      }
    }
  }
}

// remarksOn returns the rows that say why a list is empty or incomplete.
async function remarksOn(folder, empty, filtered) {
  if (filtered || (empty && await needsToken(folder))) {
    stale = true;
    if (!token()) {
      showTokenForm();
    }
    return [row(filtered ? 'Some keys here need another token.' : 'No keys here can be seen without a token.')];
  }
  return empty ? [row('No keys here.')] : [];
}

// readNames returns up to limit names. next is set if there may be more.
async function readNames(folder, limit) {
  const all = { names: [], next: '', filtered: false };
  for (let left = limit; left > 0 && all.next !== null; left -= maxPerPage) {
    const page = await listNames(folder, { separator: '/', per_page: left, next_token: all.next });
    all.names.push(...page.names);
    all.next = page.next;
    all.filtered ||= page.filtered;
  }
  if (all.names.includes(folder) && await isPlaceholder(folder)) {
    all.names = all.names.filter((name) => name !== folder);
  }
  return all;
}

// isPlaceholder reports whether the key with the name of a folder only stands for that folder, as those that Consul's
// UI creates. One with a value or a lock has to stay in the list, and so does one that can't be read.
const isPlaceholder = (folder) => readCurrent(folder, 1)
  .then(({ bytes, session }) => bytes.length === 0 && !session, () => false);

function item(folder, name) {
  const text = visibleName(name.slice(folder.length) || name);
  return name.endsWith('/') && name !== folder
    ? row(make('a', { href: linkTo('folder', name), class: 'folder' }, ...text)) : keyRow(name, ...text);
}

// keyRow returns the row of a list that opens a key.
export const keyRow = (key, ...content) => row(make('a',
  { href: linkTo('key', key), 'data-key': key, 'aria-current': key === openKey && 'true' }, ...content));
