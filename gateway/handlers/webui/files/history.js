// Shows the history of a key: a list of its changes, each of which can be restored.
import { author, badge, changeRow, verbOf } from './change.js';
import { explain, make, moreButton, prose, size } from './dom.js';
import { partialRemark, readKeyLog } from './log.js';
import { reasonOf } from './reason.js';
import { canUndo, restoreButton, undoButton } from './restore.js';
import { age, local, timeOfVersion } from './time.js';
import { notice, showWritten } from './value.js';

const pageSize = 50;

// historyOf returns the history section of a key, newest change first. It loads new changes each
// time the value is shown in container, and says in byline who made the last one.
export function historyOf(key, container, byline) {
  const message = make('p', { class: 'where' }, 'Loading …');
  const list = make('div', { class: 'entries' });
  let newest = { version: '' };
  let older = []; // changes that aren't in the list yet
  const rows = (changes) => changes.toReversed().map((change) => row(change, container, () => change === newest));
  const more = moreButton('Show earlier changes', list, addPage);
  more.hidden = true;
  const section = make('section', { id: 'changes' }, make('h3', {}, 'History'), message, list, more);

  function addPage() {
    list.append(...rows(older.splice(-pageSize)));
    more.hidden = older.length === 0;
  }
  async function update() {
    const { changes, all, since, partial } = await readKeyLog(key, newest.version);
    section.classList.remove('unavailable');
    const found = changes.filter(({ version }) => version > newest.version);
    if (newest.version && all) {
      list.prepend(...rows(found));
    } else {
      older = [...changes];
      list.replaceChildren();
      addPage();
      // A name that ends in a slash may have no history itself while the keys below it do.
      const none = key.endsWith('/') ? 'No key has had this name' : 'No changes';
      const some = partial ? 'Shown' : 'Retained';
      const remark = partial ? ` ${partialRemark}` : '';
      message.replaceChildren(...prose(all ? `${changes.length > 0 ? some : none} since ${local(since)}.${remark}`
        : `There are too many changes to show those before ${local(since)}. Use \`ringkv log\`.`));
    }
    newest = found.at(-1) ?? newest;
    if (newest.version) {
      byline.replaceChildren(`${verbOf(newest)} `, age(newest.time), ...author(newest));
    }
    if (found.length > 0 && !newest.hasValue) { // a deleted key opens at its last value
      list.firstChild.open = true;
    }
  }
  container.addEventListener('shown', ({ detail: { version } }) => update().catch((problem) => {
    section.classList.toggle('unavailable', [410, 501].includes(problem.status)); // 501: Consul stores the key
    byline.replaceChildren(...(version ? ['written ', age(timeOfVersion(version))] : []));
    message.replaceChildren(explain('Can\'t load the history', problem));
  }));
  return section;
}

function row(change, container, isNewest) {
  const time = local(change.time);
  const done = (what) => async () => {
    line.open = false;
    await showWritten(change.key, container, what, true);
    notice.scrollIntoView({ block: 'nearest' });
  };
  const line = changeRow(change, [badge(verbOf(change)),
    make('span', { class: 'subject' }, make('time', { datetime: change.time }, time)),
    make('span', { class: 'meta' }, change.hasValue ? size(change.size) : '', ...author(change)),
    ...reasonOf(change)], () => {
    if (change.hasValue && !isNewest()) {
      return [restoreButton(change, done(`Restored the version of ${time}.`))];
    }
    return canUndo(change) ? [undoButton(change, done(`Undid the change of ${time}.`))] : [];
  });
  return line;
}
