// Shows the cluster's status: the summary of `ringkv status`, problems with advice, and the nodes.
import { request } from './api.js';
import { changed, count, find, make, prose, size, visible, integer } from './dom.js';
import { drawRing } from './ring.js';
import { ago } from './time.js';
import { warnInTitle } from './title.js';

let lastResponse = new Date(); // when the gateway last returned the status

export async function refreshCluster() {
  const silent = find('#silent');
  try {
    const answer = await request('cluster', { signal: AbortSignal.timeout(5000) });
    showCluster(await answer.json());
    lastResponse = new Date();
    silent.hidden = true;
  } catch (error) {
    // An error without an outcome comes from a proxy or the network, not from the gateway.
    const since = lastResponse.toLocaleTimeString();
    const words = error.outcome ? `The gateway rejected the status request: ${error.message}.`
      : `The gateway has been unreachable since ${since}. The status is stale.`;
    const text = `${words}${error.fromProxy ? ` The proxy responds with HTTP ${error.status}.` : ''} Retrying.`;
    if (changed(silent, text)) {
      silent.textContent = text;
    }
    silent.hidden = false;
    warnInTitle(true);
  }
  find('#cluster').classList.remove('pending'); // shown earlier, the charts would shift
}

function showCluster(cluster) {
  const slow = describeSlow(cluster.slow ?? []); // the view of the keys has only the summary
  const warnings = (cluster.open?.length ? ' The cluster is open to clients without a token.' : '') + slow;
  document.body.dataset.state = cluster.state;
  warnInTitle(cluster.state !== 'well' || warnings !== '');
  find('#summary').classList.toggle('slow', warnings !== ''); // the class turns the dot yellow
  if (changed(find('#summary'), cluster.summary + warnings)) {
    find('#summary').replaceChildren(...prose(cluster.summary + warnings));
  }
  showMove(cluster);
  showDeletions(cluster.deletions ?? []);
  showBackup(cluster);
  showGateways(cluster.gateways);
  showTodo(cluster.todo);
  find('#overview').hidden = cluster.nodes.length === 0;
  showNodes(cluster.nodes);
  drawRing(cluster);
}

function describeSlow(slow) {
  if (slow.length !== 1) {
    return slow.length === 0 ? '' : ` ${slow.length} components are slow.`;
  }
  const [{ kind, name }] = slow;
  return ` ${{ node: `Node ${name}`, gateway: `Gateway ${name}` }[kind] ?? 'Consul'} is slow.`;
}

function showMove({ move, move_left_seconds: left, awaited }) {
  find('#move').hidden = !move;
  if (move) {
    const time = left >= 90 ? `, about ${integer.format(left / 60)} minutes left`
      : left > 0 ? `, about ${integer.format(left)} seconds left` : '';
    const blocked = awaited?.length
      ? ` The rebalance is blocked: it needs the data of ${awaited.join(', ')}.` : '';
    find('#move').textContent =
      `Rebalancing because ${move.why}: ${Math.floor(100 * move.progress)} % done${time}.${blocked}`;
  }
}

function showDeletions(deletions) {
  showLine(find('#deletions'), deletions.map(({ prefix, progress }) => {
    const what = prefix === null ? 'a folder that your token may not read' : prefix || 'all keys';
    return `Writing the tombstones for the deletion of ${what}: ${Math.floor(100 * progress)} % done.`;
  }).join(' '));
}

function showBackup({ backup, backup_unknown: isUnknown }) {
  let text = isUnknown ? 'The last backup is unknown, since the nodes that record it don\'t respond.' : '';
  if (backup) {
    text = `Last backup: ${ago(backup.time)}, ${count(backup.keys, 'key')}.` +
      (backup.in_consul ? ' It doesn\'t have the keys that were in Consul.' : '');
  }
  find('#backup').title = backup?.name ?? '';
  showLine(find('#backup'), text);
}

function showGateways(gateways) {
  const names = gateways?.listed.map(({ id, state }) => `${id} (${state})`) ?? [];
  const more = gateways ? gateways.up + gateways.down - names.length : 0;
  showLine(find('#gateways'),
    names.length > 0 ? `Gateways: ${names.join(', ')}${more > 0 ? ` and ${integer.format(more)} more` : ''}.` : '');
}

// showLine hides a line without text.
function showLine(line, text) {
  line.hidden = text === '';
  if (changed(line, text)) {
    line.replaceChildren(...visible(text));
  }
}

function showTodo(todo) {
  find('#troubles').hidden = todo.length === 0;
  if (changed(find('#todo'), todo)) {
    find('#todo').replaceChildren(...todo.flatMap(({ trouble, do: what }, i) => [
      make('dt', {}, ...prose(`${trouble}.`)), // which may begin with a node's name
      ...(todo[i + 1]?.do === what ? [] // the same advice stands once
        : [make('dd', {}, ...prose(`${what[0].toUpperCase()}${what.slice(1)}.`))]),
    ]));
  }
}

const detail = (kind, text) => (text ? [make('small', { class: kind }, ...prose(text))] : []);

// Nodes that are down come first. Rows are updated in place, so that a text selection or a screen
// reader isn't interrupted.
function showNodes(nodes) {
  const body = find('#nodes tbody');
  const sorted = nodes.toSorted((a, b) => (a.state === 'up') - (b.state === 'up'));
  if (changed(body, sorted.map((node) => [node.id, node.zone, node.state, node.reason, node.address]))) {
    body.replaceChildren(...sorted.map((node) => make('tr', { 'data-node': node.id },
      make('td', {}, make('span', { class: `state ${node.state}` }, node.state)),
      make('th', { scope: 'row' }, ...visible(node.id),
        ...detail('address', node.address !== node.id && node.address), ...detail('reason', node.reason)),
      make('td', {}, ...visible(node.zone || '–')),
      ...Array.from({ length: 4 }, () => make('td', { class: 'number' })))));
  }
  sorted.forEach((node, i) => {
    const cells = [...body.rows[i].cells].slice(3);
    const known = node.version !== undefined;
    const texts = [known ? integer.format(node.keys) : '–', known ? size(node.bytes) : '–',
      ...[node.disk_free_bytes, node.memory_free_bytes].map((free) => (free === undefined ? '–' : size(free)))];
    cells.forEach((cell, column) => {
      if (cell.textContent !== texts[column]) {
        cell.textContent = texts[column];
      }
    });
  });
}
