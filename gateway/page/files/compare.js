// Shows a past version of a key beside the current one, and restores it with a conditional write.
import { make, visible } from './dom.js';
import { failure, withLabel, mayLeave } from './edit.js';
import { previewBytes, absent, readCurrent, read, textOf, undo } from './kv.js';
import { describe, box, button, hexDump, download } from './value.js';

// compare shows a change of a key in container. It calls done once that version is restored.
// conflict is set if an attempt to restore it failed because the key had changed.
export async function compare(change, container, done, conflict = false) {
  let then, now;
  try {
    [then, now] = await Promise.all([!change.hasValue ? absent(change.key)
      : read(change.key, previewBytes, {}, `at/${change.at}/`), readCurrent(change.key)]);
  } catch (problem) {
    container.replaceChildren(make('p', { role: 'alert' }, conflict ? 'Nothing was written. ' : '',
      `Can't load this version: ${problem.message}.`));
    return;
  }
  const same = isSame(then, now);
  if (same && conflict) { // an earlier attempt succeeded, but its response was lost
    done();
    return;
  }
  const message = make('p', { role: 'alert' }, same ? 'This equals the current value.' : '');
  const restore = async () => {
    try {
      await undo(now, change.at);
      done();
    } catch (problem) {
      if (problem.status === 412) {
        await compare(change, container, done, true);
      } else {
        message.textContent = failure(problem);
      }
    }
  };
  container.replaceChildren(
    make('div', { class: 'beside' }, column('This version', then, now),
      column('Current', now, then)), message,
    make('p', { class: 'actions' }, ...(same ? [] : restoreButtons(then, now, message, restore)),
      ...(then.version ? [button('Download', () => download(then))] : []),
      make('time', {}, change.time)));
  for (const mark of container.querySelectorAll('mark')) {
    mark.parentElement.scrollTop = mark.offsetTop - mark.parentElement.offsetTop - 50;
  }
  if (conflict) {
    message.textContent = 'Somebody else has changed this key since you opened it. Nothing was ' +
      'written. Their value is under "Current".';
    container.querySelector('.actions button').focus();
  }
}

const isSame = (a, b) => a.version === b.version || (a.whole && b.whole && a.size === b.size &&
  describe(a) === describe(b) && a.bytes.every((byte, i) => byte === b.bytes[i]));

// restoreButtons returns the button that restores a version, and those of its confirmation.
function restoreButtons(then, now, message, restore) {
  const [what, effect] = !then.version ? ['Delete', 'The key will be deleted.']
    : now.version ? ['Restore', 'This version will replace the current value.']
      : ['Restore', 'The key will be recreated with this value.'];
  const start = button(what, () => mayLeave() && showConfirmation(true));
  const confirm = button(withLabel(what), restore);
  const cancel = button('Cancel', () => showConfirmation(false));
  const showConfirmation = (shown) => {
    message.textContent = shown ? effect : '';
    [start.hidden, confirm.hidden, cancel.hidden] = [shown, !shown, !shown];
    (shown ? confirm : start).focus();
  };
  confirm.className = 'save';
  confirm.hidden = cancel.hidden = true;
  return [start, confirm, cancel];
}

function column(title, value, other) {
  const text = textOf(value);
  const comparable = value.whole && other.whole && other.version && textOf(other) !== null;
  return make('div', {}, make('p', { class: 'where' }, make('strong', {}, title),
    ` ${describe(value)}${value.whole ? '' : ', truncated'}`),
  ...(value.version === null ? [] : [text === null ? hexDump(value)
    : box(...(comparable ? marked(text, textOf(other)) : visible(text)))]));
}

// marked renders text, and highlights the words between the prefix and the suffix that it shares
// with other.
function marked(text, other) {
  const [words, others] = [text, other].map((t) => t.split(/\b/));
  const most = Math.min(words.length, others.length);
  let before = 0; // length of the common prefix, in words
  while (before < most && words[before] === others[before]) {
    before++;
  }
  let after = 0;
  while (after < most - before && words.at(-1 - after) === others.at(-1 - after)) {
    after++;
  }
  const part = (from, to) => visible(words.slice(from, to).join(''));
  const end = words.length - after;
  return [...part(0, before), make('mark', {}, ...part(before, end)), ...part(end)];
}
