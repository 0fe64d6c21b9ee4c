// Undoes the changes of one burst atomically. Each key must still be as the burst has left it.
import { maxGap, netChanges, writerOf } from './bursts.js';
import { hasExpired, historyWarning, rolloutWarning, ttlChange, ttlOnDelete } from './consequences.js';
import {
  button, cancelButton, command, confirmation, count, gatewayFlag, make, names, scrollBox, setDisabled,
} from './dom.js';
import { failure } from './edit.js';
import { changeFolder } from './kv.js';
import { withLabel } from './label.js';
import { spared } from './lock.js';
import { justBefore } from './log.js';
import { reasonField } from './reason.js';
import { canUndo } from './restore.js';

// blockedKeys returns the keys because of which an undo of many has changed nothing: they have changed again, or their
// old values have expired.
export const blockedKeys = (problem) => problem.changed ?? (problem.status === 409 && problem.key ? [problem] : []);

function effectOn(change) {
  const { hasValue, before } = change;
  const effect = !before.hasValue ? 'will be deleted' : hasValue ? 'gets its previous value' : 'will be recreated';
  const ttl = before.hasValue && ttlChange(change, before);
  return [effect, ttl, before.session && 'but no restore brings its lock back'].filter(Boolean).join(', ');
}

function summaryOf(folder, going) {
  const deleted = going.filter(({ before }) => !before.hasValue).length;
  const effects = [['restores', going.length - deleted], ['deletes', deleted]].filter(([, n]) => n > 0)
    .map(([verb, n]) => `${verb} ${count(n, 'key')}`);
  return `This ${effects.join(' and ')} at once.${folder && ' Keys outside this folder stay as they are.'}`;
}

// undoCommand shows the command for a burst in a folder that the page can't undo.
export function undoCommand(folder, burst, isWhole) {
  const [first, last] = [burst[0], burst.at(-1)];
  const isExact = isWhole && burst.every((change) => writerOf(change) === writerOf(first));
  const before = isWhole ? justBefore(first.version) : new Date(Date.parse(first.time) - maxGap).toISOString();
  const flags = isExact ? ['-change', `${first.version}..${last.version}`] : ['-to', before];
  const box = scrollBox('Command', command(['ringkv', 'undo', ...gatewayFlag, ...flags, folder === '' && '-all'], folder));
  box.className = 'command';
  return make('div', {}, make('p', {},
    isWhole ? 'These are more changes than the page can undo at once. '
      : 'The page has read only a part of these changes: they may begin earlier, and reach other folders. ',
    'This command shows its plan, asks, and undoes them', isExact ? ':' : ', along with all later changes in the folder:'),
  box);
}

// undoAllButton returns a button for a row of actions. It asks, undoes a burst, and calls done with a message. If the
// values are too large for that, it shows byCommand.
export function undoAllButton(folder, burst, byCommand, done) {
  const changes = netChanges(burst);
  const reasons = new Map(changes.map((change) => [change.key, // why a key stays as it is
    spared(change, change.before) || (canUndo(change) ? '' : 'its lock or its TTL has ended') ||
    (hasExpired(change.before) ? 'its old value has expired' : '')]));
  const start = button('Undo all', () => propose(''));
  const reason = reasonField();
  const panel = confirmation('Undo all');
  const cancel = cancelButton('Cancel', () => {
    panel.remove();
    start.focus();
  });

  async function propose(remark) {
    const going = changes.filter(({ key }) => !reasons.get(key));
    const staying = changes.filter(({ key }) => reasons.get(key));
    const consequences = going.length === 0 ? [] : [
      ...ttlOnDelete(going.filter(({ before }) => !before.hasValue)), ...rolloutWarning(going),
      ...await historyWarning(going.map(({ key, size, before }) => ({ key, replaced: size, written: before.size })))];
    const message = make('p', { role: 'alert' }, remark,
      going.length > 0 ? summaryOf(folder, going) : 'There is nothing to undo.');
    const confirm = button(withLabel(`Undo ${count(going.length, 'change')}`), () => commit(going, message), 'save');
    confirm.hidden = going.length === 0;
    panel.replaceChildren(message, ...consequences, ...(going.length > 0 ? [names(folder, going, effectOn)] : []),
      ...(staying.length === 0 ? [] : [make('p', {}, `${count(staying.length, 'key is', 'keys are')} left out:`),
        names(folder, staying, ({ key }) => reasons.get(key))]),
      ...(going.length > 0 ? [reason.element] : []), make('p', { class: 'actions' }, confirm, cancel));
    start.parentElement.after(panel);
    cancel.focus(); // so that pressing Enter twice writes nothing
  }

  async function commit(going, message) {
    const keys = going.map(({ key, version, hasValue }) => (hasValue ? { key, version } : { key }));
    setDisabled(cancel, true); // it can't stop a request that is under way
    const problem = await changeFolder('undo/', folder, keys, `?to=${justBefore(burst[0].version)}`, reason)
      .then(() => null, (error) => error);
    setDisabled(cancel, false);
    if (!problem) {
      done(`Undid ${count(keys.length, 'change')}.`);
    } else if (problem.status === 413) {
      panel.replaceChildren(make('p', { role: 'alert' }, failure(problem)), byCommand, make('p', {}, cancel));
    } else if (blockedKeys(problem).length === 0) {
      message.replaceChildren(failure(problem));
    } else {
      for (const { key, same, expired, message: cause } of blockedKeys(problem)) {
        reasons.set(key, cause ?? (same ? 'it is restored already'
          : expired ? 'its old value has expired' : 'it has changed again'));
      }
      await propose('Nothing was written. ');
    }
  }
  return start;
}
