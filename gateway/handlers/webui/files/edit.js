// Edits a value, and shows the difference before it is saved. The write is conditional on the version in that
// difference, so no update is lost.
import { editorFor, editorKeys } from './code.js';
import { rolloutWarning, ttlOnSave } from './consequences.js';
import { diffView } from './diffview.js';
import { button, cancelButton, command, explain, gatewayFlag, make, setDisabled } from './dom.js';
import { textOf } from './encoding.js';
import { indented, isCompactJSON } from './json.js';
import { isLineWithNewline, maxComparedBytes, readCurrent, sameBytes, withText, write } from './kv.js';
import { withLabel } from './label.js';
import { lockWarning } from './lock.js';
import { placeInEditor, showInEditor } from './place.js';
import { reasonField } from './reason.js';
import { checkSyntax, syntaxWarning } from './syntax.js';

// editCommand returns the command that edits a value which the page can't edit.
export const editCommand = (key) => command(['ringkv', 'edit', ...gatewayFlag], key);

// edit shows an editor for a value, whose text is original, in container, at a place. When it closes, it calls done
// with a message for the user, and the place where the user was.
export function edit(value, original, place, container, done) {
  const area = make('textarea', { 'aria-label': 'New value', spellcheck: 'false', autocapitalize: 'off' });
  // A textarea normalizes line endings to \n.
  const lineEnding = original.includes('\r\n') ? '\r\n' : '\n';
  const text = () => area.value.replaceAll('\n', lineEnding);
  area.defaultValue = original.replace(/\r\n?/g, '\n');
  if (text() !== original) {
    done(make('span', {}, 'This value can\'t be edited here because it has mixed line endings. Use ',
      editCommand(value.key), ' instead.'));
    return;
  }
  const check = (options) => checkSyntax(value.key, original, text(), options);
  let hasConflict = false; // somebody else has written the key since the editor was opened
  const indent = button('Indent', () => {
    area.value = indented(area.value) ?? area.value;
    area.dispatchEvent(new Event('input'));
    area.focus();
  });
  indent.hidden = !isCompactJSON(original);
  const editing = make('div', { class: 'step' }, ...lockWarning(value, 'write'),
    editorFor(area, () => check({ optional: true })),
    make('p', { class: 'actions' }, button('Review changes', startReview, 'review'),
      button('Cancel', () => done('', placeInEditor(area))), indent, editorKeys()));
  const reviewing = make('div', { class: 'step', role: 'group', 'aria-label': 'Review', tabindex: -1, hidden: true });
  const message = make('div', { role: 'alert' });
  const reason = reasonField();
  const form = make('form', { id: 'edit' }, editing, reviewing);
  form.addEventListener('submit', (event) => event.preventDefault()); // Enter in the reason would load the page again
  container.replaceChildren(form);
  showInEditor(area, place);

  async function startReview() {
    place = placeInEditor(area);
    if (value.version && sameBytes(value, withText(value, text()))) {
      done('Nothing was written: you have changed nothing.', place);
      return;
    }
    area.readOnly = true; // the verdict has to be about the text that is saved
    const verdict = await check();
    area.readOnly = false;
    review(verdict);
  }

  function review(verdict) {
    const next = withText(value, text());
    const doubts = [...doubtsAbout(textOf(value) ?? '', text()), ...syntaxWarning(value.key, verdict)];
    const back = cancelButton('Keep editing', () => {
      [editing.hidden, reviewing.hidden] = [false, true];
      reviewing.replaceChildren();
      area.focus();
      if (verdict.broken) {
        showInEditor(area, { line: verdict.line - 1 });
      }
    });
    const overwrite = value.version ? 'Overwrite their change' : 'Recreate the key';
    const action = hasConflict ? overwrite : doubts.length > 0 ? 'Save anyway' : 'Save';
    const confirm = button(withLabel(action), async () => {
      setDisabled(back, true); // the end of the write would discard what is typed meanwhile
      const latest = verdict.problem ? await check() : verdict; // the user may have entered a token by now
      if (latest.broken && !verdict.broken) {
        review(latest);
      } else {
        await save(next, latest);
      }
      setDisabled(back, false);
    }, 'save');
    message.replaceChildren(...(hasConflict ? [conflictWarning(value)] : []), ...doubts);
    reviewing.replaceChildren(...lockWarning(value, 'write'), ...ttlOnSave(value), ...rolloutWarning([value]),
      make('p', { class: 'consequence without-history' }, 'This key has no history, so this can\'t be undone.'),
      message, diffView(value, next), reason.element,
      make('p', { class: 'actions' }, confirm, back));
    [editing.hidden, reviewing.hidden] = [true, false];
    (message.hasChildNodes() ? back : confirm).focus(); // so that pressing Enter twice skips no warning
  }

  async function save(next, verdict) {
    try {
      await write(value, text(), reason);
      await done('Saved.', place);
    } catch (problem) {
      const now = problem.status === 412 ? await readCurrent(value.key, maxComparedBytes).catch(() => null) : null;
      if (now?.version && sameBytes(now, next)) {
        await done('Saved.', place); // an earlier attempt succeeded, but its response was lost
      } else if (now) {
        value = { ...value, ...now }; // a deleted key returns with its type and flags
        hasConflict = true;
        review(verdict);
      } else {
        message.replaceChildren(make('p', {}, failure(problem)));
      }
    }
  }
}

const conflictWarning = ({ version }) => make('p', {}, `Somebody else has ${version ? 'changed' : 'deleted'} this key ` +
  'since you opened it. Nothing was written. Your text would undo what they did, as shown below.');

// doubtsAbout returns paragraphs that say why a text may be a slip.
function doubtsAbout(old, text) {
  if (text.trim() === '') {
    return [make('p', {}, make('strong', {}, 'The new value is empty.'))];
  }
  const gainsNewline = isLineWithNewline(text) && !old.includes('\n');
  return gainsNewline ? [make('p', {}, make('strong', {}, 'The value gains a final newline. '),
    'Clients may read it as a part of the value.')] : [];
}

// failure returns the message for a write that failed, or whose outcome is unknown.
export const failure = (problem) => explain(problem.outcome === 'none' ? 'Nothing was written'
  : 'The write may or may not have been committed', problem);

// unsaved reports whether the user has typed something that isn't saved.
export function unsaved() {
  return [...document.querySelectorAll('#value textarea, #create input')]
    .some((field) => field.value !== field.defaultValue);
}

// mayLeave asks for confirmation before unsaved input is discarded.
export const mayLeave = () => !unsaved() || confirm('Discard your unsaved changes?');
addEventListener('beforeunload', (event) => unsaved() && event.preventDefault());
