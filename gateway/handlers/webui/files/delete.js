// Deletes a key after a confirmation. The request has If-Match, so it only deletes the version that
// the user has seen.
import { rolloutWarning, ttlOnDelete } from './consequences.js';
import { button, cancelButton, confirmation, find, make, setDisabled, visibleName } from './dom.js';
import { failure } from './edit.js';
import { remove } from './kv.js';
import { withLabel } from './label.js';
import { lockWarning } from './lock.js';
import { reasonField } from './reason.js';

// deleteButton returns a button that replaces the row of actions with the confirmation. It calls done
// with a message for the user once the key is deleted, or has turned out to be changed.
export function deleteButton(value, actions, done) {
  const message = make('p', { role: 'alert' });
  const reason = reasonField();
  const confirm = button(withLabel('Delete'), async () => {
    setDisabled(cancel, true); // it can't stop a request that is under way
    try {
      await remove(value, reason);
      await done(find('#changes.unavailable') ? 'Deleted.'
        : `Deleted. You can restore the value under History${value.expires ? ' until its TTL ends' : ''}` +
          `${value.session ? ', but not the lock' : ''}.`);
    } catch (problem) {
      if (problem.status === 412) {
        await done('Nothing was deleted: the key was changed or deleted after you opened it. ' +
          'This is its current state.');
      } else {
        message.replaceChildren(failure(problem));
      }
    }
    setDisabled(cancel, false);
  }, 'save');
  const cancel = cancelButton('Cancel', () => {
    panel.remove();
    actions.hidden = false;
    start.focus();
  });
  const panel = confirmation('Delete the key');
  panel.id = 'confirm';
  const start = button('Delete', () => {
    actions.hidden = true;
    panel.replaceChildren(...lockWarning(value, 'delete'), message, ...ttlOnDelete([value]),
      ...rolloutWarning([value]), reason.element, make('p', { class: 'actions' }, confirm, cancel));
    actions.after(panel);
    message.replaceChildren('Delete ', make('strong', {}, ...visibleName(value.key)), '? ',
      make('span', { class: 'with-history' },
        'You can restore its value under History within the retention period (up to seven days by default).'),
      make('span', { class: 'without-history' }, 'This key has no history, so you may not be able to restore it.'));
    cancel.focus(); // so that pressing Enter twice deletes nothing
  });
  start.id = 'delete';
  return start;
}
