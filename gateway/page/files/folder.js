// Lists the keys under a prefix (a folder), a page at a time: there may be a hundred thousand.
import { request, requestWithToken, showTokenForm, hasToken, pathOf } from './api.js';
import { make, visible } from './dom.js';

const container = document.querySelector('#folder');
let shown = null; // the folder that is listed

// showFolder shows a folder, such as app/, and marks the key that is open.
export async function showFolder(folder, key) {
  if (folder !== shown || key === '') {
    shown = folder;
    const list = make('ul');
    container.replaceChildren(make('p', { class: 'path' }, ...breadcrumbs(folder)), list);
    await addPage(folder, list);
  }
  for (const link of container.querySelectorAll('li a')) {
    link.ariaCurrent = link.dataset.key === key ? 'true' : null;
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

async function addPage(folder, list, token = '') {
  const query = new URLSearchParams({ keys: '', separator: '/', per_page: 200, next_token: token });
  const say = (...text) => list.append(make('li', {}, ...text));
  const wantToken = (why) => {
    say(why);
    shown = null; // so that the next call loads the list again
    showTokenForm();
  };
  if (folder.startsWith('/') || folder.includes('//')) { // /v1/kv/ would redirect to another folder
    say('Keys with a leading or a double slash can\'t be listed. Look them up by name.');
    return;
  }
  try {
    const { names, headers } = await read(`${pathOf('v1/kv/', folder)}?${query}`);
    list.append(...names.map((name) => item(folder, name)));
    const next = headers.get('X-Consul-NextToken');
    if (next) {
      const more = make('button', { type: 'button' }, 'Show more');
      more.addEventListener('click', () => {
        more.parentElement.remove();
        addPage(folder, list, next);
      });
      say(more);
    }
    if (headers.has('X-Consul-Results-Filtered-By-Acls')) {
      wantToken('Some keys here need another token.');
    } else if (list.childElementCount === 0 && await needsToken(folder)) {
      wantToken('No keys here can be seen without a token.');
    } else if (list.childElementCount === 0) {
      say('No keys here.');
      if (folder) {
        say(make('code', {}, ...visible(`ringkv diff ${quoted(folder)}`)),
          ' shows what was here an hour ago, or earlier with -since.');
      }
    }
  } catch (problem) {
    shown = null;
    say(`Can't list the keys: ${problem.message}`);
  }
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
    : { href: linkTo('key', name), 'data-key': name };
  return make('li', {}, make('a', attributes, ...visible(name.slice(folder.length) || name)));
}
