// Lists the keys under a prefix (a folder), a page at a time: there may be a hundred thousand.
import { request, requestWithToken, showTokenForm, hasToken, pathOf } from './api.js';
import { changed, make, visible } from './dom.js';
import { follow } from './follow.js';

const pageSize = 200; // names
const maxPerPage = 10_000; // the gateway's limit

const container = document.querySelector('#folder');
let shown = null; // the folder that is listed
let openKey = '';

// showFolder shows a folder, such as app/, and marks the key that is open.
export async function showFolder(folder, key) {
  openKey = key;
  if (folder !== shown || key === '') {
    shown = folder;
    const list = make('ul');
    container.replaceChildren(make('p', { class: 'path' }, ...breadcrumbs(folder)), list);
    await fill(folder, list);
  }
  for (const link of container.querySelectorAll('li a')) {
    link.ariaCurrent = link.dataset.key === openKey ? 'true' : null;
  }
}

export const folderOf = (key) => key.slice(0, key.lastIndexOf('/') + 1);

// reloadFolder lists the folder of a key again, after the key was created or deleted.
export function reloadFolder(key) {
  shown = null;
  return showFolder(folderOf(key), key);
}

// breadcrumbs returns a link to each folder above, and to this one.
function breadcrumbs(folder) {
  const names = folder.split('/').slice(0, -1);
  return [make('a', { href: '?' }, 'All keys'), ...names.flatMap((name, i) => [' / ',
    make('a', { href: linkTo('folder', names.slice(0, i + 1).join('/') + '/') },
      ...visible(name))])];
}

// linkTo returns the page's URL for a key, a folder, or the form for a new key.
export const linkTo = (what, name) => `?${new URLSearchParams({ [what]: name })}`;

const row = (...content) => make('li', {}, ...content);

// fill lists the first names of a folder, and keeps those that are listed up to date.
async function fill(folder, list) {
  if (folder.startsWith('/') || folder.includes('//')) { // /v1/kv/ would redirect to another folder
    list.append(row('Keys with a leading or a double slash can\'t be listed. Look them up by name.'));
    return;
  }
  let limit = 0;
  let items = new Map(); // by name
  let remarks = [];
  const more = row(make('button', { type: 'button' }, 'Show more'));
  const failure = row();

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
    }
  }
  function addPage() {
    limit += pageSize;
    more.remove();
    return refresh().catch((problem) => {
      shown = null;
      failure.textContent = `Can't list the keys: ${problem.message}`;
      list.append(failure);
    });
  }
  more.firstChild.addEventListener('click', addPage);
  await addPage();
  follow(list, refresh);
}

// setRows is replaceChildren that doesn't touch the rows that stay, so they keep focus and selection.
function setRows(list, rows) {
  const wanted = new Set(rows);
  [...list.children].filter((child) => !wanted.has(child)).forEach((child) => child.remove());
  rows.reduceRight((next, child) => (child.parentNode ? child : list.insertBefore(child, next)), null);
}

// remarksOn returns the rows that say why a list is empty or incomplete.
async function remarksOn(folder, empty, filtered) {
  if (filtered || (empty && await needsToken(folder))) {
    shown = null; // so that the next call loads the list again
    showTokenForm();
    return [row(filtered ? 'Some keys here need another token.' : 'No keys here can be seen without a token.')];
  }
  const advice = row(make('code', {}, ...visible(`ringkv diff ${quoted(folder)}`)),
    ' shows what was here an hour ago, or earlier with -since.');
  return empty ? [row('No keys here.'), ...(folder ? [advice] : [])] : [];
}

// readNames returns up to limit names. next is set if there may be more.
async function readNames(folder, limit) {
  const all = { names: [], next: '', filtered: false };
  for (let left = limit; left > 0 && all.next !== null; left -= maxPerPage) {
    const query = new URLSearchParams({ keys: '', separator: '/', per_page: left, next_token: all.next });
    const { names, headers } = await read(`${pathOf('v1/kv/', folder)}?${query}`);
    all.names.push(...names);
    all.next = headers.get('X-Consul-NextToken');
    all.filtered ||= headers.has('X-Consul-Results-Filtered-By-Acls');
  }
  return all;
}

// needsToken reports whether there may be keys that are hidden without a token. The gateway
// silently filters them out of a list, but responds with 403 to a log that would lack them.
async function needsToken(folder) {
  if (hasToken()) {
    return false;
  }
  try {
    await request(`${pathOf('log/', folder)}?since=${Date.now() / 1000}`);
    return false;
  } catch (problem) {
    return problem.status === 403;
  }
}

// quoted quotes a name for the shell: it may contain spaces or a command substitution.
const quoted = (name) => (/^[\w./-]+$/.test(name) ? name : `'${name.replaceAll("'", "'\\''")}'`);

async function read(path) {
  try {
    const answer = await requestWithToken(path);
    return { names: await answer.json(), headers: answer.headers };
  } catch (problem) {
    if (problem.status === 404) { // there are none, or the token may see none
      return { names: [], headers: problem.headers };
    }
    throw problem;
  }
}

function item(folder, name) {
  const isFolder = name.endsWith('/') && name !== folder;
  const attributes = isFolder ? { href: linkTo('folder', name), class: 'folder' }
    : { href: linkTo('key', name), 'data-key': name, 'aria-current': name === openKey && 'true' };
  return row(make('a', attributes, ...visible(name.slice(folder.length) || name)));
}
