// Starts the page, and keeps it up to date. A URL such as ?key=app/greeting opens a key, ?folder=app/ a
// folder, ?new=app/ the form for a new key, ?key=a&compare=b a comparison, and ?view=cluster the cluster's view. Such
// links need no reload.
import { refreshCluster } from './cluster.js';
import { deleteFolder } from './deletefolder.js';
import { find } from './dom.js';
import { mayLeave, unsaved } from './edit.js';
import { folderOf, linkTo, reloadFolder, showFolder } from './folder.js';
import { showComparison, showCreateForm, showKey } from './key.js';
import './keyboard.js';
import { refreshMirrors } from './mirrors.js';
import { isPaused } from './pause.js';
import { showRecent } from './recent.js';
import { refreshRollouts } from './rollouts.js';
import { bestMatch, endSearch, searchedFolder } from './search.js';
import { refreshAges } from './time.js';
import { setTitle } from './title.js';
import { onToken } from './token.js';
import { refreshTop } from './top.js';
import { refreshTraffic } from './traffic.js';

// repeat calls work every few seconds, also after it has failed, but not while skips returns true.
async function repeat(seconds, work, skips = isPaused) {
  for (;;) {
    await new Promise((resolve) => setTimeout(resolve, seconds * 1000));
    if (!skips()) {
      await work()?.catch(console.warn);
    }
  }
}

// refreshLoad asks for the load only while it can be seen: /top makes a request to every gateway.
const refreshLoad = () => (document.hidden || find('#cluster').hidden ? null
  : Promise.allSettled([refreshTraffic(), refreshTop()]));

let opened; // the URL that the page shows
let keysOpened; // the query of the keys' view, which keeps its state behind the cluster's view

const isCluster = (query) => new URLSearchParams(query).get('view') === 'cluster';

// keepsKeys reports whether going to a query only switches between the views.
const keepsKeys = (query) => isCluster(query) || (find('#keys').hidden && query === keysOpened);

// open shows what the URL names.
function open() {
  opened = location.href;
  const keeps = keepsKeys(location.search);
  const view = isCluster(location.search) ? 'cluster' : 'keys';
  document.body.dataset.view = view;
  for (const name of ['keys', 'cluster']) {
    find(`#${name}`).hidden = name !== view;
    find(`#to-${name}`).ariaCurrent = name === view ? 'page' : null;
  }
  if (!keeps) {
    openKeys(location.search);
  }
  setTitle(titleOf(location.search));
  refreshLoad();
}

function titleOf(query) {
  const address = new URLSearchParams(query);
  const [key, other, folder] = ['key', 'compare', 'folder'].map((name) => address.get(name));
  if (isCluster(query)) {
    return 'Cluster';
  }
  if (address.has('new')) {
    return 'New key';
  }
  if (key && other !== null) {
    return `${key} compared with ${other || 'another key'}`;
  }
  return key || withSlash(folder ?? '') || 'All keys';
}

// openKeys fills the keys' view. After a write, what is the notice, and the key list is reloaded.
function openKeys(query, what = '', reload = what !== '') {
  keysOpened = query;
  find('#to-keys').setAttribute('href', query || '?');
  const address = new URLSearchParams(query);
  const key = address.get('key') ?? '';
  const initial = address.get('new');
  let folder = withSlash(address.get('folder') ?? folderOf(initial ?? key));
  const searched = searchedFolder();
  if (searched !== null && !reload && (key ? key.startsWith(searched) : folder === searched)) {
    folder = searched; // the results stay while the user opens them, and goes back
  } else if (searched !== null) {
    endSearch();
  }
  find('#keys').dataset.pane = key || initial !== null ? 'value' : 'list';
  find('#new').setAttribute('href', linkTo('new', folder));
  find('#delete-folder').hidden = folder === '' || key !== '' || initial !== null;
  find('#delete-folder').onclick = () => deleteFolder(folder, reloadFolder);
  if (initial !== null) {
    showCreateForm(initial, linkTo('folder', folder), openCreated);
  } else if (key !== '' && address.has('compare')) {
    showComparison(key, address.get('compare'), openComparison);
  } else {
    showKey(key, what);
  }
  showFolder(folder, key, reload);
  showRecent(key || initial !== null ? null : folder);
}

const withSlash = (folder) => (folder === '' || folder.endsWith('/') ? folder : `${folder}/`);

// openCreated opens a new key in place of its form, so that Back skips the form.
function openCreated(key) {
  if (!find('#keys').hidden) {
    history.replaceState(null, '', linkTo('key', key));
    opened = location.href;
    setTitle(key);
  }
  openKeys(linkTo('key', key), 'Created.');
}

// openComparison opens a comparison. It replaces the empty form, or itself, so that Back skips those.
function openComparison(query) {
  const [shown, next] = [location.search, query].map((search) => new URLSearchParams(search).get('compare'));
  if (shown === '' || shown === next) {
    history.replaceState(null, '', query);
    open();
  } else {
    go(query);
  }
}

function go(address) {
  const query = new URL(address, location).search;
  if (keepsKeys(query) || mayLeave()) {
    if (!keepsKeys(query) && !new URLSearchParams(query).has('key')) {
      endSearch();
    }
    history.pushState(null, '', address);
    open();
  }
}

addEventListener('popstate', () => (keepsKeys(location.search) || mayLeave() ? open()
  : history.pushState(null, '', opened)));
document.addEventListener('click', (event) => {
  const link = event.target.closest('a[href^="?"]');
  if (link && !event.ctrlKey && !event.metaKey && !event.shiftKey && !event.altKey) {
    event.preventDefault();
    go(link.getAttribute('href'));
  }
});
find('#find').addEventListener('submit', async (event) => {
  event.preventDefault();
  const address = await bestMatch();
  if (address !== null) {
    go(address);
  }
});
onToken(() => {
  refreshLoad();
  if (keysOpened !== undefined && !unsaved()) { // unsaved input may be waiting for this token
    find('#key').focus(); // the token's form is gone
    openKeys(keysOpened, '', true);
  }
});

open();
refreshCluster().then(() => repeat(2, refreshCluster));
refreshRollouts().then(() => repeat(2, refreshRollouts, () => false));
refreshMirrors().then(() => repeat(5, refreshMirrors));
repeat(5, refreshLoad);
repeat(20, refreshAges);
document.addEventListener('visibilitychange', () => {
  if (!isPaused()) {
    refreshLoad();
    refreshMirrors();
  }
});

// Without Consul, and for other machines, the gateway doesn't show Consul's UI.
fetch('ui/', { method: 'HEAD' }).then((answer) => { find('#consul').hidden = !answer.ok; });
