// Starts the page, and keeps it up to date. A URL such as ?key=app/greeting opens a key, and
// ?folder=app/ a folder. Such links are followed without a reload.
import { onToken } from './api.js';
import { refreshCluster } from './cluster.js';
import { mayLeave, unsaved } from './edit.js';
import { refreshTraffic } from './traffic.js';
import { folderOf, showFolder } from './folder.js';
import { showKey } from './key.js';

const find = (id) => document.querySelector(id);

// repeat calls work every few seconds, also after it has failed.
async function repeat(seconds, work) {
  for (;;) {
    await work().catch(console.warn);
    await new Promise((resolve) => setTimeout(resolve, seconds * 1000));
  }
}

let opened; // the URL that the page shows

function open() {
  opened = location.href;
  const address = new URLSearchParams(location.search);
  const key = address.get('key') ?? '';
  find('#key').value = key || find('#key').value; // somebody may be typing there
  showKey(key);
  showFolder(address.get('folder') ?? folderOf(key), key);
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
