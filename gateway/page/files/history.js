// Shows the history of a key: a list of its changes, each of which can be restored.
import { compare } from './compare.js';
import { make, size, visible } from './dom.js';
import { readLog } from './log.js';
import { button, notice, showWritten } from './value.js';

const pageSize = 50;
const local = (time) => new Date(time).toLocaleString();

// historyOf returns the history section of a key, newest change first. It loads new changes each
// time the value is shown in container.
export function historyOf(key, container) {
  const message = make('p', { class: 'where' }, 'Loading …');
  const list = make('div');
  let newest = { version: '' };
  let older = []; // changes that aren't in the list yet
  const rows = (changes) => changes.toReversed().map((change) => row(change, container));
  const more = button('Show earlier changes', () => {
    list.append(...rows(older.splice(-pageSize)));
    more.hidden = older.length === 0;
  });
  more.hidden = true;

  async function update() {
    const { changes, all, since } = await readLog(key, newest.version);
    const found = changes.filter(({ version }) => version > newest.version);
    if (newest.version && all) {
      list.prepend(...rows(found));
    } else {
      older = [...changes];
      list.replaceChildren();
      more.click();
      // A name that ends in a slash may have no history itself while the keys below it do.
      const none = key.endsWith('/') ? 'No key has had this name' : 'No changes';
      message.textContent = all ? `${changes.length > 0 ? 'Retained' : none} since ${local(since)}.`
        : `There are too many changes to show those before ${local(since)}. Use "ringkv log".`;
    }
    newest = found.at(-1) ?? newest;
    if (found.length > 0 && !newest.hasValue) { // a deleted key opens at its last value
      list.querySelector('.put, .lock, .unlock')?.setAttribute('open', '');
    }
  }
  container.addEventListener('shown', () => update().catch((problem) => {
    message.textContent = problem.notFound ? 'This gateway is too old to serve history.'
      : `Can't load the history: ${problem.message}.`;
  }));
  return make('section', { id: 'changes' }, make('h3', {}, 'History'), message, list, more);
}

const words = { put: 'put', lock: 'locked', unlock: 'unlocked', delete: 'deleted', expire: 'expired' };

// author returns the nodes that say who made a change, none if that isn't known. The token's name is
// isolated, so that right-to-left text in it can't reorder the address.
function author(by) {
  if (!by) {
    return [];
  }
  const token = by.description || by.accessor;
  const title = `${by.accessor ? `Token ${by.accessor}, through` : 'Through'} gateway ${by.gateway}`;
  return [make('span', { class: 'by', title }, ' by ',
    ...(token ? [make('bdi', {}, ...visible(token)), ', '] : []), ...visible(by.client))];
}

// row returns the entry for one change. It expands to the key's value at that time.
function row(change, container) {
  const time = local(change.time);
  const inside = make('div');
  const line = make('details', { class: change.change }, make('summary', {},
    make('time', { datetime: change.time, title: change.time }, time), ` ${words[change.change]} `,
    make('span', {}, change.hasValue ? size(change.size) : ''), ...author(change.by)), inside);
  const done = async () => {
    line.open = false;
    await showWritten(change.key, container, `Restored the version of ${time}.`, true);
    notice.scrollIntoView({ block: 'nearest' });
  };
  line.addEventListener('toggle', () => line.open && compare(change, inside, done));
  return line;
}
