// Restores a key to a past state, after showing what that would change. The write is conditional on the version in
// that difference.
import { hasExpired, rolloutWarning, ttlOnDelete, ttlOnRestore } from './consequences.js';
import { diffView } from './diffview.js';
import { button, cancelButton, confirmation, make, setDisabled } from './dom.js';
import { failure, mayLeave } from './edit.js';
import { maxComparedBytes, readAt, readCurrent, sameBytes, undo } from './kv.js';
import { withLabel } from './label.js';
import { lockWarning } from './lock.js';
import { reasonField } from './reason.js';

// canUndo reports whether an undo takes a change back. It neither restores a lock nor a value that has expired.
export const canUndo = ({ change, before }) => Boolean(before) && ['put', 'delete'].includes(change);

// undoButton returns the button that takes a change back, and restoreButton the one that returns to its result. Both
// belong into a row of actions, and call done after the write.
export const undoButton = (change, done) => startButton(change.hasValue ? 'Undo' : 'Restore',
  change, change.before, done);
export const restoreButton = (change, done) => startButton('Restore this version', change, change, done);

const isSame = (a, b) => a.version === b.version ||
  (a.version && b.version && a.type === b.type && a.flags === b.flags && !a.expires === !b.expires && sameBytes(a, b));

function startButton(text, change, target, done) {
  const start = button(text, () => mayLeave() && propose(false));
  const reason = reasonField();
  const panel = confirmation(text);
  const cancel = cancelButton('Cancel', () => {
    panel.remove();
    start.focus();
  });

  // conflict is set if an attempt has failed because the key had changed.
  async function propose(conflict) {
    const [then, now] = await Promise.all([readAt(change.key, target), readCurrent(change.key, maxComparedBytes)]);
    if (isSame(then, now) && conflict) { // an earlier attempt succeeded, but its response was lost
      await finish();
      return;
    }
    const message = make('p', { role: 'alert' }, conflict
      ? 'Somebody else has changed this key meanwhile. Nothing was written. ' : '', effect(change, target, then, now));
    const confirm = button(withLabel(then.version ? 'Restore' : 'Delete'), async () => {
      setDisabled(cancel, true); // it can't stop a request that is under way
      const problem = await undo(now, target.at, reason).then(() => null, (error) => error);
      setDisabled(cancel, false);
      if (!problem) {
        await finish();
      } else if (problem.status === 412) {
        await propose(true);
      } else {
        message.replaceChildren(failure(problem));
      }
    }, 'save');
    panel.replaceChildren(message, ...(isSame(then, now) || hasExpired(then) ? [make('p', { class: 'actions' }, cancel)]
      : [...lockWarning(now, then.version ? 'write' : 'delete'), ...lostLock(target, now),
        ...(then.version ? ttlOnRestore(now, then) : ttlOnDelete([now])), ...rolloutWarning([now]), diffView(now, then),
        reason.element, make('p', { class: 'actions' }, confirm, cancel)]));
    start.parentElement.after(panel);
    cancel.focus(); // so that pressing Enter twice writes nothing
  }
  function finish() {
    panel.remove();
    return done();
  }
  return start;
}

function effect(change, target, then, now) {
  if (isSame(then, now)) {
    return 'There is nothing to restore: the key is in that state now.';
  }
  if (hasExpired(then)) {
    return 'That value can\'t be restored: its TTL has ended.';
  }
  const isOvertaken = target !== change && now.version !== (change.hasValue ? `"${change.version}"` : null);
  return (isOvertaken ? 'The key has changed again since, and this undoes the later changes too. ' : '') +
    (!then.version ? 'The key will be deleted.'
      : now.version ? 'The current value will change like this.' : 'The key will be recreated with this value.');
}

const lostLock = (target, now) => (!target.session || target.session === now.session ? []
  : [make('p', { class: 'locked' }, 'The key was locked then. No restore brings that lock back.',
    target.ends_with_session ? ' The value was to end with its session, and will now outlast it.' : '')]);
