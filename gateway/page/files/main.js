// Starts the page, and keeps it up to date. A URL such as ?key=app/greeting opens a key,
// ?folder=app/ a folder, and ?new=app/ the form for a new key. Such links need no reload.
import { onToken } from './api.js';
import { refreshCluster } from './cluster.js';
import { mayLeave, unsaved } from './edit.js';
import { refreshTraffic } from './traffic.js';
import { folderOf, linkTo, reloadFolder, showFolder } from './folder.js';
import { showCreateForm, showKey } from './key.js';

const find = (id) => document.querySelector(id);

// repeat calls work every few seconds, also after it has failed.
async function repeat(seconds, work) {
  for (;;) {
    await work().catch(console.warn);
    await new Promise((resolve) => setTimeout(resolve, seconds * 1000));
  }
}

let opened; // the URL that the page shows

// open shows what the URL names. After a write, what is the notice, and the key list is reloaded.
function open(what = '') {
  opened = location.href;
  const address = new URLSearchParams(location.search);
  const key = address.get('key') ?? '';
  find('#key').value = key || find('#key').value; // somebody may be typing there
  const initial = address.get('new');
  const folder = address.get('folder') ?? folderOf(initial ?? key);
  find('#new').setAttribute('href', linkTo('new', folder));
  if (initial === null) {
    showKey(key, what);
  } else {
    showCreateForm(initial, linkTo('folder', folder), openCreated);
  }
  return what ? reloadFolder(key) : showFolder(folder, key);
}

// openCreated opens a new key in place of its form, so that Back skips the form.
function openCreated(key) {
  history.replaceState(null, '', linkTo('key', key));
  open('Created.');
}

function go(address) {
  if (mayLeave()) {
    history.pushState(null, '', address);
    open();
  }
}

addEventListener('popstate', () => (mayLeave() ? open() : history.pushState(null, '', opened)));
document.addEventListener('click', (event) => {
  const link = event.target.closest('a[href^="?"]');
  if (link && !event.ctrlKey && !event.metaKey && !event.shiftKey && !event.altKey) {
    event.preventDefault();
    go(link.getAttribute('href'));
  }
});
find('#find').addEventListener('submit', (event) => {
  event.preventDefault();
  go(`?${new URLSearchParams(new FormData(event.target))}`);
});
onToken(() => unsaved() || open()); // unsaved input may be waiting for this token

await refreshCluster(); // first, so that the keys below it don't shift once they are shown
open();
repeat(2, refreshCluster);
repeat(5, refreshTraffic);

// Without Consul, and for other machines, the gateway doesn't show Consul's UI.
fetch('ui/', { method: 'HEAD' }).then((answer) => { find('#consul').hidden = !answer.ok; });
