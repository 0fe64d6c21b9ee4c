// Aborts a rollout after a confirmation. The request names the rollout's ID, so it can't hit a later one of the same folder.
import { pathOf, requestWithToken } from './api.js';
import { button, cancelButton, confirmation, count, explain, find, make, setDisabled, visibleName } from './dom.js';
import { focusContainer } from './focus.js';
import { fromPage } from './kv.js';
import { withLabel } from './label.js';
import { reasonField } from './reason.js';

// abortButton returns a button that replaces the row of actions with the confirmation. It calls aborted once the rollout
// has ended.
export function abortButton({ id, folder }, actions, aborted) {
  const name = () => make('strong', {}, ...visibleName(folder || 'all keys'));
  const message = make('p', { role: 'alert' });
  const reason = reasonField();
  const confirm = button(withLabel('Abort and roll back'), async () => {
    setDisabled(cancel, true); // it can't stop a request that is under way
    try {
      const answer = await requestWithToken(`${pathOf('rollouts/', folder)}?${new URLSearchParams({ abort: id })}`,
        { method: 'DELETE', headers: { ...fromPage, ...reason.headers } });
      const { reached, machines } = await answer.json();
      aborted();
      report('Aborted the rollout of ', name(), `. The change is rolled back on ${reached} of ${count(machines, 'machine')}.`);
    } catch (problem) {
      const isRejected = problem.outcome === 'none' || [403, 409].includes(problem.status);
      const failure = explain(isRejected ? 'Nothing was aborted' : 'The rollout may or may not have been aborted', problem);
      if (message.isConnected) {
        message.replaceChildren(failure);
      } else { // the rollout has ended meanwhile
        report(failure);
      }
    }
    setDisabled(cancel, false);
  }, 'save');
  const cancel = cancelButton('Cancel', () => {
    panel.remove();
    actions.hidden = false;
    start.focus();
  });
  const panel = confirmation('Abort the rollout');
  panel.append(message, reason.element, make('p', { class: 'actions' }, confirm, cancel));
  const start = button('Abort rollout', () => {
    actions.hidden = true;
    actions.after(panel);
    message.replaceChildren('Abort the rollout of ', name(), '? The machines that have the change get the stored values ' +
      'again, and the command that runs the rollout fails.');
    cancel.focus(); // so that pressing Enter twice aborts nothing
  });
  return start;
}

// report shows the outcome until the user closes it, since the rollout itself is gone from the page.
function report(...content) {
  const toast = make('div', { class: 'toast', tabindex: -1 }, make('div', { role: 'status' }, ...content),
    cancelButton('Close', () => {
      toast.remove();
      focusContainer(find('main'));
    }));
  find('#dock').prepend(toast);
  toast.focus();
}
