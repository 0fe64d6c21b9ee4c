// Deletes a folder atomically, and undoes that. The request names the version of each key that was counted, so
// it deletes nothing if one has changed since.
import { historyWarning, rolloutWarning, ttlOnDelete } from './consequences.js';
import {
  button, command, count, explain, find, gatewayFlag, integer, make, names, scrollBox, setDisabled, visibleName,
} from './dom.js';
import { failure } from './edit.js';
import { focusContainer } from './focus.js';
import { changeFolder, maxKeys } from './kv.js';
import { withLabel } from './label.js';
import { listKeys } from './list.js';
import { holder, spared } from './lock.js';
import { justBefore } from './log.js';
import { reasonField } from './reason.js';
import { local } from './time.js';
import { blockedKeys } from './undoall.js';

const maxPages = 40; // pages are short if values are large, or the token can't read all keys

// readPlan returns the keys that go and those that stay. complete is false if it has given up counting.
async function readPlan(folder, signal) {
  const plan = { going: [], staying: [], filtered: false, inConsul: false, undoWarnings: [] };
  let after = '';
  for (let pages = 0; after !== null && pages < maxPages && plan.going.length <= maxKeys; pages++) {
    const { keys, next, filtered, inConsul } = await listKeys(folder, { after }, signal);
    keys.forEach((entry) => (spared(entry) ? plan.staying : plan.going).push(entry));
    plan.filtered ||= filtered;
    plan.inConsul ||= inConsul;
    after = next;
  }
  return { ...plan, complete: after === null };
}

const paragraph = (...content) => make('p', {}, ...content);
const strong = (name) => make('strong', {}, ...visibleName(name));

// deleteFolder asks whether to delete a folder. It calls changed whenever keys may have been deleted or restored.
export function deleteFolder(folder, changed) {
  const reason = reasonField();
  const content = make('div', { id: 'plan', tabindex: 0, role: 'group', 'aria-label': 'Plan', 'aria-live': 'polite' },
    paragraph('Counting the keys …'));
  const message = make('p', { role: 'alert' });
  const cancel = button('Cancel', () => dialog.close());
  const actions = make('p', { class: 'actions' }, cancel);
  const dialog = make('dialog', { 'aria-label': 'Delete folder', 'aria-describedby': 'plan' },
    make('h2', {}, 'Delete ', ...visibleName(folder)), content, message, actions);
  let counting; // cancels the requests of propose
  dialog.addEventListener('close', () => {
    counting.abort();
    dialog.remove();
  });
  document.body.append(dialog);
  dialog.showModal();
  propose();

  async function propose() {
    actions.replaceChildren(cancel);
    cancel.focus(); // so that pressing Enter twice deletes nothing
    counting = new AbortController();
    try {
      const plan = await readPlan(folder, counting.signal);
      if (!plan.complete || plan.going.length > maxKeys) {
        content.replaceChildren(...refusal(folder, plan));
        return;
      }
      const keys = plan.going.map(({ key, version }) => ({ key, version, delete: true }));
      if (keys.length > 0) {
        await changeFolder('apply/', folder, keys, '?dry-run'); // fails if the token may not write them
        plan.undoWarnings = await historyWarning(plan.going.map(({ key, size }) => ({ key, replaced: size })));
        const confirm = button(withLabel(`Delete ${count(keys.length, 'key')}`), () => commit(keys, plan), 'save');
        actions.append(confirm);
      }
      content.replaceChildren(...describe(folder, plan), ...(keys.length > 0 ? [reason.element] : []));
    } catch (problem) {
      content.replaceChildren(paragraph(explain('Can\'t delete this folder', problem)),
        ...(problem.key ? [names(folder, [problem])] : []));
    }
  }

  async function commit(keys, plan) {
    setDisabled(cancel, true); // it can't stop a request that is under way
    try {
      const { version } = await changeFolder('apply/', folder, keys, '', reason);
      dialog.close();
      offerUndo(folder, plan, version, changed);
    } catch (problem) {
      if (!dialog.open) { // Escape has closed it
        document.body.append(dialog);
        dialog.showModal();
      }
      setDisabled(cancel, false);
      cancel.focus();
      message.replaceChildren(problem.status !== 412 ? failure(problem) : 'This request deleted nothing, since ' +
        `${count(problem.changed.length, 'key')} changed after the count. This is the folder as it is now.`);
      if (problem.status === 412) {
        await propose();
      }
    }
    changed();
  }
}

function refusal(folder, { going, complete }) {
  const keys = `${complete ? '' : 'at least '}${count(going.length, 'key')}`;
  return [paragraph(going.length <= maxKeys ? 'This folder has too many keys to count them here.'
    : `This folder has ${keys}, and the page deletes at most ${integer.format(maxKeys)} at once.`),
  paragraph('This command shows its plan, asks, and deletes them:'),
  scrollBox('Command', command(['ringkv', 'rm', '-r', ...gatewayFlag], folder))];
}

function describe(folder, { going, staying, filtered, inConsul, undoWarnings }) {
  return [
    ...(going.length === 0 ? [paragraph('There are no keys to delete.')]
      : [paragraph(`This deletes ${count(going.length, 'key')} at once. `,
        undoWarnings.length > 0 ? '' : 'You can undo it while the nodes retain history.'),
      ...undoWarnings, ...ttlOnDelete(going), ...rolloutWarning(going),
      names(folder, going, ({ expires }) => (expires ? `expires ${local(expires)}` : ''))]),
    ...(staying.length === 0 ? [] : [paragraph(`${count(staying.length, 'key stays', 'keys stay')}:`),
      names(folder, staying, (entry) => make('span', {}, spared(entry),
        ...(entry.session ? [': ', holder(entry.session)] : [])))]),
    ...(filtered ? [paragraph('Keys that this token may not read stay, and aren\'t counted.')] : []),
    ...(inConsul ? [paragraph('Keys that are stored in Consul stay, and aren\'t counted.')] : []),
  ];
}

// offerUndo reports a deletion, until the user closes the report. The undo expects each key to be absent, so it
// overwrites none that somebody has created again.
function offerUndo(folder, { going, staying }, version, changed) {
  let keys = going.map(({ key }) => ({ key }));
  const message = make('div', { role: 'status' });
  const report = (...content) => {
    message.replaceChildren(...content);
    toast.focus();
  };
  const undo = button('Undo', async () => {
    setDisabled(close, true); // the user has to learn the outcome
    report(paragraph(`Restoring ${count(keys.length, 'key')} …`));
    try {
      await changeFolder('undo/', folder, keys, `?to=${justBefore(version)}`);
      undo.remove();
      report(paragraph(`Restored ${count(keys.length, 'key')} in `, strong(folder), '.'));
    } catch (problem) {
      leaveOut(problem);
    }
    setDisabled(close, false);
    changed();
  });

  // leaveOut reports a failed undo. If some keys are the cause, it offers to restore the others.
  function leaveOut(problem) {
    const blocked = blockedKeys(problem);
    if (blocked.length === 0) {
      const byCommand = problem.status !== 413 ? [] : [paragraph('This command restores them: ',
        command(['ringkv', 'undo', ...gatewayFlag, '-change', version], folder))];
      report(paragraph(failure(problem)), ...byCommand);
      return;
    }
    keys = keys.filter(({ key }) => !blocked.some((entry) => entry.key === key));
    undo.hidden = keys.length === 0;
    undo.textContent = `Restore the other ${count(keys.length, 'key')}`;
    report(paragraph('This request restored nothing: ', problem.changed
      ? `${count(blocked.length, 'key exists', 'keys exist')} again.` : `${problem.message}.`),
    names(folder, blocked, ({ same }) => (same ? 'with its old value' : '')));
  }

  const close = button('Close', () => {
    toast.remove();
    focusContainer(find('main')); // in case the search field is hidden
    find('#key').focus();
  });
  const toast = make('div', { class: 'toast', tabindex: -1 }, message, undo, close);
  find('#dock').prepend(toast);
  report(paragraph(`Deleted ${count(going.length, 'key')} in `, strong(folder), '.',
    staying.length > 0 ? ` Kept ${count(staying.length, 'key')} of locks.` : ''));
}
