// Shows the recent changes of a folder and its subfolders, newest first, while no key is open. The changes of one
// burst are one entry, and can be undone together. Keys that keep changing take one entry for each author and top folder.
import { burstsOf, byVersion, maxGap, netChanges } from './bursts.js';
import { author, badge, changeRow, expandable, verbOf } from './change.js';
import { changed, command, count, explain, find, gatewayFlag, make, moreButton, setRows, visibleName } from './dom.js';
import { folderOf, linkTo, reloadFolder } from './folder.js';
import { follow } from './follow.js';
import { clientOf, groupHeartbeats, heartbeatsIn } from './heartbeats.js';
import { maxKeys } from './kv.js';
import { partialRemark } from './log.js';
import { reasonOf } from './reason.js';
import { RecentLog } from './recentlog.js';
import { canUndo, undoButton } from './restore.js';
import { age, gatewayTime, local } from './time.js';
import { undoAllButton, undoCommand } from './undoall.js';

const pageSize = 20; // entries
const maxPerKey = 3; // so that a key that changes often doesn't hide everything else
const cheapLines = 2500; // a longer log is widened and read again only on request
const heartbeatSpan = 5 * 60_000; // ms of a log in which slow heartbeats show as such
// Reading a log makes gateways retry the transactions in its way, so a forgotten tab must not keep polling.
const pollPause = 10_000; // ms
const maxPolls = 30;

const container = find('#recent');
const notice = find('#recent [role=status]');
const choices = [...container.querySelectorAll('[aria-pressed]')];
let shown = null; // the folder; null while a key is open
let onlyDeleted = false;
let reading = new AbortController();

// showRecent shows the changes of a folder, or none if it is null.
export function showRecent(folder) {
  shown = folder;
  reading.abort();
  reading = new AbortController();
  container.hidden = folder === null;
  notice.replaceChildren();
  find('#as-of').replaceChildren();
  find('#timeline').replaceChildren(...(folder === null ? [] : timeline(folder, reading.signal)));
}

function timeline(folder, signal) {
  const log = new RecentLog(folder, signal);
  const list = make('div', { class: 'entries' });
  const gaps = make('div', { class: 'where' });
  const remarks = make('div', { class: 'where' }, make('p', {}, 'Loading …'));
  const more = moreButton('Show earlier changes', list, addPage);
  more.hidden = true;
  let rows = new Map(); // by the ID of their entry
  let limit = 0;
  let queue = Promise.resolve(); // the last use of log
  const inTurn = (work) => (queue = queue.then(work).catch((problem) => {
    changed(remarks, null);
    remarks.replaceChildren(make('p', { role: 'alert' }, explain('Can\'t load the changes', problem)));
  }));

  // rowOf keeps the row that an entry has. One of heartbeats is brought up to date unless the user is in it.
  function rowOf(entry) {
    const row = rows.get(entry.id);
    if (!entry.beats) {
      return row ?? entryRow(folder, entry);
    }
    const state = [entry.beats.length, entry.beats.at(-1).version];
    if (row && (row.open || row.contains(document.activeElement) || !changed(row, state))) {
      return row;
    }
    const fresh = heartbeatRow(folder, entry);
    changed(fresh, state);
    return fresh;
  }

  // render reports whether the list is full, and has the beginning of each burst.
  function render(isFinal) {
    const { entries, capped } = entriesOf(folder, log);
    rows = new Map(entries.slice(0, limit).map((entry) => [entry.id, rowOf(entry)]));
    setRows(list, [...rows.values()]);
    if (isFinal) {
      const paragraphs = remarksOn(folder, log, entries.length, entries.length > limit, capped);
      if (changed(remarks, paragraphs.map((p) => p.textContent))) {
        remarks.replaceChildren(...paragraphs);
        gaps.replaceChildren(...remarks.querySelectorAll('.incomplete'));
      }
      more.hidden = entries.length <= limit && !log.canWiden;
    }
    return entries.length >= limit && entries.slice(0, limit).every((entry) => entry.isWhole);
  }
  // isEnough reports whether the search ends with a window that has brought so many new lines. The next is several times
  // as wide, and so has several times the heartbeats.
  function isEnough(newLines) {
    const isFull = !log.overflow && render(false);
    const mayHideHeartbeats = gatewayTime() - log.complete.from < heartbeatSpan && newLines <= cheapLines / 10;
    const hasHeartbeats = list.querySelector('.heartbeats') !== null;
    return (isFull && !mayHideHeartbeats) || newLines > (hasHeartbeats ? cheapLines / 5 : cheapLines);
  }
  function addPage() {
    return inTurn(async () => {
      limit = rows.size + pageSize;
      const linesBefore = log.complete?.lines ?? 0;
      if (!render(false) && log.canWiden) {
        await log.widen(() => isEnough(log.complete.lines - linesBefore));
      }
      render(true);
    });
  }

  let polls = 0;
  const mayPoll = () => polls < maxPolls && log.complete?.lines <= cheapLines && !list.querySelector('.confirm');
  addEventListener('focus', () => { polls = 0; }, { signal });
  addPage().then(() => follow(remarks, () => inTurn(async () => {
    if (mayPoll()) {
      polls = await log.refresh() ? polls + 1 : maxPolls;
      limit = Math.max(limit, entriesOf(folder, log).entries.findLastIndex(({ id }) => rows.get(id)?.open) + 1);
      render(true);
    }
    find('#as-of').replaceChildren(...(mayPoll() || !log.readAt ? [] : ['read ', age(log.readAt)]));
  }), pollPause));
  return [gaps, list, remarks, more];
}

// entriesOf groups the changes into bursts and heartbeats, newest first. capped is set if it has left out some changes
// of a key.
function entriesOf(folder, { complete, overflow }) {
  const known = new Set(complete?.changes.map(({ version }) => version));
  const changes = [...overflow?.changes.filter(({ version }) => !known.has(version)) ?? [], ...complete?.changes ?? []];
  const counts = new Map(); // of each key's later changes
  const entries = [];
  const heartbeats = onlyDeleted ? new Set() : heartbeatsIn(changes);
  const beats = [];
  for (const all of burstsOf(changes, heartbeats)) {
    if (all.every((change) => heartbeats.has(change))) {
      beats.push(...all);
      continue;
    }
    const later = ({ key }) => counts.get(key) ?? 0;
    const burst = onlyDeleted ? deletionsIn(all).filter((change) => later(change) === 0) : all;
    if (burst.length > 0) {
      const [first, last] = [burst[0], burst.at(-1)];
      const hasBeginning = complete?.isOldest || Date.parse(first.time) - complete?.from >= maxGap;
      const isWhole = known.has(first.version) && (hasBeginning || first.version === last.version);
      entries.push({ burst, isWhole, id: `${first.version} ${burst.length} ${isWhole}`,
        isListed: burst.some((change) => later(change) < maxPerKey) });
    }
    all.forEach((change) => counts.set(change.key, later(change) + 1));
  }
  const listed = entries.filter((entry) => entry.isListed);
  const groups = groupHeartbeats(folder, beats).map((group) => ({ ...group, isWhole: true }));
  const lastOf = (entry) => (entry.beats ?? entry.burst).at(-1);
  return { entries: [...listed, ...groups].sort((a, b) => byVersion(lastOf(b), lastOf(a))),
    capped: listed.length < entries.length };
}

// deletionsIn returns the changes of a burst that have left their keys deleted.
function deletionsIn(burst) {
  const written = new Set(burst.filter(({ hasValue }) => hasValue).map(({ key }) => key));
  return burst.filter(({ key }) => !written.has(key));
}

// remarksOn says how far back the list reaches, and what it lacks.
function remarksOn(folder, { complete, overflow, restricted }, entries, hasMore, capped) {
  const what = onlyDeleted ? 'deleted keys' : 'changes';
  const reach = complete?.isOldest && !complete.partial ? 'in the retained history'
    : `since ${local(complete?.from ?? 0)}`;
  return [
    overflow && make('p', { class: 'incomplete' }, 'There are too many changes to list them all',
      complete ? ` before ${local(complete.from)}` : '', '. Open a subfolder, or run ',
      command(['ringkv', 'log', ...gatewayFlag, '-since', new Date(overflow.from).toISOString()], folder), '.'),
    !overflow && !hasMore && !restricted && make('p', {}, `No ${entries > 0 ? 'other ' : ''}${what} ${reach}.`),
    complete?.partial && make('p', { class: 'incomplete' }, partialRemark),
    capped && make('p', {}, `Only the last ${maxPerKey} changes of each key are listed. Its history has the others.`),
    restricted && make('p', { class: 'incomplete' }, 'Some changes here need another token, and others may be ' +
      'missing. The list is complete in a folder of which you may read every key. To open a deleted folder, search ' +
      'for its full name with the final slash.'),
    complete?.inConsul && make('p', {}, 'Keys that are stored in Consul have no history.'),
  ].filter(Boolean);
}

const meta = (change) => [make('span', { class: 'meta' }, age(change.time), ...author(change)), ...reasonOf(change)];

// report lists the keys and their changes again after an undo, and says what it did.
function report(...what) {
  reloadFolder();
  notice.replaceChildren(...what);
  notice.focus();
}

function keyRow(folder, change, ...summary) {
  const { key, hasValue } = change;
  const done = () => report(hasValue ? 'Undid the change of ' : 'Restored ',
    make('a', { href: linkTo('key', key) }, ...visibleName(key)), '.');
  return changeRow(change, [badge(verbOf(change)),
    make('span', { class: 'subject' }, ...visibleName(key.slice(folder.length) || key)), ...summary],
  () => [...(canUndo(change) ? [undoButton(change, done)] : []),
    make('a', { class: 'button', href: linkTo('key', key) }, 'Open key')]);
}

// pagedRows returns a list with the first rows of some changes, and the button that adds more.
function pagedRows(changes, rowOf) {
  const list = make('div', { class: 'entries' });
  const more = moreButton('Show more keys', list, () => {
    const listed = list.children.length;
    list.append(...changes.slice(listed, 2 * listed + pageSize).map(rowOf));
    more.hidden = list.children.length === changes.length;
  });
  more.click();
  return [list, more];
}

// heartbeatRow returns a row that expands to the last change of each key.
function heartbeatRow(folder, { top, beats }) {
  const last = beats.at(-1);
  const latest = [...new Map(beats.map((change) => [change.key, change])).values()].sort((a, b) => byVersion(b, a));
  const clients = new Set(beats.map((change) => `${clientOf(change)} ${change.by?.client}`)).size;
  const isOneToken = beats.every((change) => change.by?.accessor && clientOf(change) === clientOf(last));
  const by = clients === 1 ? author(last)
    : isOneToken ? author({ by: { ...last.by, client: count(clients, 'address', 'addresses') } })
      : [` by ${count(clients, 'client')}`];
  const subject = latest.length === 1 ? visibleName(last.key.slice(folder.length) || last.key)
    : [count(latest.length, 'key'), ...(top === folder ? [] : [' in ', ...visibleName(top.slice(folder.length))])];
  return expandable('heartbeats', [badge('repeated'),
    make('span', { class: 'subject' }, ...subject, `, ${count(beats.length, 'change')}`),
    make('span', { class: 'meta' }, age(last.time), ...by)], async () => {
    const [list, more] = pagedRows(latest, (change) => keyRow(top, change, ...meta(change)));
    return [make('p', { class: 'where' }, 'This is the last change of each key. Its history has the others.'), list,
      make('p', { class: 'actions' }, more)];
  });
}

function entryRow(folder, { burst, isWhole }) {
  const changes = netChanges(burst);
  const [first] = changes;
  if (changes.length === 1) {
    return keyRow(folder, first, ...meta(first));
  }
  let common = folderOf(first.key);
  while (!changes.every(({ key }) => key.startsWith(common))) {
    common = folderOf(common.slice(0, -1));
  }
  const verb = changes.every((change) => verbOf(change) === verbOf(first)) ? verbOf(first) : 'changed';
  return expandable('transaction', [badge(verb), make('span', { class: 'subject' }, isWhole ? '' : 'at least ',
    count(changes.length, 'key'), ...(common === folder ? [] : [' in ', ...visibleName(common.slice(folder.length))])),
  ...meta(burst.at(-1))], async () => {
    const [list, more] = pagedRows(changes, (change) => keyRow(common, change));
    const isUndoable = isWhole && changes.length <= maxKeys;
    const byCommand = undoCommand(common, burst, isWhole);
    return [...(isUndoable ? [] : [byCommand]), list, make('p', { class: 'actions' },
      ...(isUndoable ? [undoAllButton(folder, burst, byCommand, report)] : []), more, make('time', {}, burst[0].time))];
  });
}

for (const choice of choices) {
  choice.addEventListener('click', () => {
    onlyDeleted = choice.value === 'deleted';
    choices.forEach((other) => { other.ariaPressed = other === choice; });
    showRecent(shown);
  });
}
find('#refresh').addEventListener('click', () => showRecent(shown));
document.addEventListener('keyschange', () => showRecent(shown));
