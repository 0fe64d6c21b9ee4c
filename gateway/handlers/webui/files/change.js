// Shows one change of a key, in its history or among a folder's recent changes: who made it, and what it changed.
import { diffView } from './diffview.js';
import { button, explain, make, visible } from './dom.js';
import { absent, download, readAt } from './kv.js';
import { holder } from './lock.js';

const verbs = { put: 'changed', lock: 'locked', unlock: 'unlocked', delete: 'deleted', expire: 'expired' };

// verbOf says what a change did. That isn't known of the value that a key had when the log begins.
export const verbOf = ({ change, before }) => (change !== 'put' || before?.hasValue ? verbs[change]
  : before ? 'created' : 'written');

export const badge = (verb) => make('span', { class: 'badge', 'data-verb': verb }, verb);

// author returns the nodes that say who made a change, none if that isn't known. The token's name is
// isolated, so that right-to-left text in it can't reorder the address.
export function author({ by, by_unavailable }) {
  if (!by) {
    return by_unavailable ? [make('span', { class: 'by' }, ' (can\'t load the author)')] : [];
  }
  const token = by.description || by.accessor;
  const title = `${by.accessor ? `Token ${by.accessor}, through` : 'Through'} gateway ${by.gateway}`;
  return [make('span', { class: 'by', title }, ' by ',
    ...(token ? [make('bdi', {}, ...visible(token)), ', '] : []), ...visible(by.client))];
}

// expandable returns a row that shows the nodes that load returns while it is open. A closed row keeps no values.
export function expandable(kind, summary, load) {
  const row = make('details', { class: kind }, make('summary', {}, ...summary), make('div'));
  row.addEventListener('toggle', async () => {
    const inside = make('div');
    row.lastChild.replaceWith(inside);
    if (row.open) {
      inside.append(make('p', { class: 'where' }, 'Loading …'));
      inside.replaceChildren(...await load()
        .catch((problem) => [make('p', { role: 'alert' }, explain('Can\'t load this change', problem))]));
    }
  });
  return row;
}

// changeRow returns a row that expands to the difference that a change made, and to the controls that actions returns.
export const changeRow = (change, summary, actions) => expandable(change.change, summary, async () => {
  const { key, before, session, time } = change;
  const remark = (...content) => [make('p', { class: 'where' }, ...content)];
  const remarks = [
    ...(before ? [] : remark('What the key held before this is no longer retained.')),
    ...(change.change === 'lock' ? remark('Acquired by ', holder(session), '.') : []),
    ...(before?.session && before.session !== session
      ? remark('This ended the lock of ', holder(before.session), '.') : []),
  ];
  let was, is;
  try {
    [was, is] = await Promise.all([before ? readAt(key, before) : absent(key), readAt(key, change)]);
  } catch (problem) {
    if (problem.status !== 403) {
      throw problem;
    }
    return [...remarks, ...remark(`The values aren't shown: ${problem.message}.`),
      make('p', { class: 'actions' }, make('time', {}, time))];
  }
  return [
    ...remarks,
    ...(was.version || is.version ? [diffView(was, is)] : []),
    make('p', { class: 'actions' }, ...actions(), ...(is.version ? [button('Download', () => download(is))] : []),
      make('time', {}, time)),
  ];
});
