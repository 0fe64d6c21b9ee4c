// Shows the folders that are mirrors of another cluster's, each with its lag.
import { requestWithToken } from './api.js';
import { changed, count, find, make, visible, visibleName } from './dom.js';
import { ago, gatewayTime } from './time.js';

const lateSeconds = 60; // a mirror renews its time every 5 seconds

let mirrors = [];

export async function refreshMirrors() {
  if (document.hidden) { // the list is a request to every node
    return;
  }
  mirrors = await requestWithToken('mirrors', { optional: true, signal: AbortSignal.timeout(5000) })
    .then((answer) => answer.json()).then((list) => list.mirrors)
    .catch(() => mirrors); // the status says so if the gateway fails, and the lag goes on growing
  const lines = mirrors.filter((mirror) => !mirror.promoted).map(describe);
  if (changed(find('#mirrors'), lines)) {
    find('#mirrors').replaceChildren(...lines.map(mirrorView));
  }
}

function describe({ folder, source_cluster: cluster, source_folder: from = folder, time, keys }) {
  if (!time) {
    return { folder, cluster, from, isLate: true, state: `Its first copy has ${count(keys, 'key')} so far.` };
  }
  const seconds = Math.max(0, Math.round((gatewayTime() - new Date(time)) / 1000));
  const isLate = seconds > lateSeconds;
  const when = isLate ? ago(time) : `${count(seconds, 'second')} ago`;
  return { folder, cluster, from, isLate, state: `It has all writes until ${when}.` };
}

function mirrorView({ folder, cluster, from, isLate, state }) {
  const name = folder === '' ? ['This cluster'] : visibleName(folder);
  const source = from === folder ? [] : [' Its keys come from ', ...(from ? visibleName(from) : ['all folders']), '.'];
  return make('p', isLate ? { class: 'incomplete' } : {}, make('strong', {}, ...name), ' mirrors the cluster ',
    make('bdi', {}, ...visible(cluster)), `. ${state}`, ...source);
}
