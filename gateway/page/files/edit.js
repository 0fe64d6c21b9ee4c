// Edits a value, and shows the difference before it is saved. The write is conditional on the version in that
// difference, so no update is lost.
import { editorFor } from './code.js';
import { diffView } from './diffview.js';
import { button, explain, make, visible } from './dom.js';
import { indented, isCompactJSON, isJSON, syntaxError } from './json.js';
import { maxComparedBytes, readCurrent, sameBytes, withText, write } from './kv.js';
import { lockWarning } from './lock.js';

const label = document.querySelector('#label')?.textContent;

// withLabel adds the cluster's -label to a button's text, so that nobody writes to the wrong cluster.
export const withLabel = (what) => (label ? `${what} in ${label}` : what);

// edit shows an editor for a value, whose text is original, in container. When it closes, it calls done with a message
// for the user.
export function edit(value, original, container, done) {
  const area = make('textarea', { 'aria-label': 'New value', spellcheck: 'false', autocapitalize: 'off' });
  // A textarea normalizes line endings to \n.
  const lineEnding = original.includes('\r\n') ? '\r\n' : '\n';
  const text = () => area.value.replaceAll('\n', lineEnding);
  area.defaultValue = original.replace(/\r\n?/g, '\n');
  if (text() !== original) {
    done('This value can\'t be edited here because it has mixed line endings. Download it instead.');
    return;
  }
  const check = isJSON(original, value.type) ? syntaxError : () => '';
  const indent = button('Indent', () => {
    area.value = indented(area.value) ?? area.value;
    area.dispatchEvent(new Event('input'));
    area.focus();
  });
  indent.hidden = !isCompactJSON(original);
  const editing = make('div', { class: 'step' }, ...lockWarning(value, 'write'), editorFor(area, check),
    make('p', { class: 'actions' }, button('Review changes', () => review(), 'review'),
      button('Cancel', () => done('')), indent));
  const reviewing = make('div', { class: 'step', tabindex: -1, hidden: true });
  const message = make('div', { role: 'alert' });
  container.replaceChildren(make('form', { id: 'edit' }, editing, reviewing));
  area.setSelectionRange(0, 0);
  area.focus();

  function review(...remarks) {
    const next = withText(value, text());
    if (value.version && sameBytes(value, next)) {
      done('Nothing was written: you have changed nothing.');
      return;
    }
    const doubts = doubtsAbout(text(), check);
    const back = button('Keep editing', () => {
      [editing.hidden, reviewing.hidden] = [false, true];
      reviewing.replaceChildren();
      area.focus();
    });
    const confirm = button(withLabel(doubts.length > 0 ? 'Save anyway' : 'Save'), async () => {
      back.disabled = true; // the end of the write would discard what is typed meanwhile
      await save(next);
      back.disabled = false;
    }, 'save');
    message.replaceChildren(...remarks, ...doubts);
    reviewing.replaceChildren(...lockWarning(value, 'write'), message, diffView(value, next),
      make('p', { class: 'actions' }, confirm, back));
    [editing.hidden, reviewing.hidden] = [true, false];
    (message.hasChildNodes() ? back : confirm).focus(); // so that pressing Enter twice skips no warning
  }

  async function save(next) {
    try {
      await write(value, text());
      await done('Saved.');
    } catch (problem) {
      const now = problem.status === 412 ? await readCurrent(value.key, maxComparedBytes).catch(() => null) : null;
      if (now?.version && sameBytes(now, next)) {
        await done('Saved.'); // an earlier attempt succeeded, but its response was lost
      } else if (now) {
        value = { ...value, ...now }; // a deleted key returns with its type and flags
        review(make('p', {}, `Somebody else has ${now.version ? 'changed' : 'deleted'} this key since you opened it. ` +
          'Nothing was written. Saving again would make these changes.'));
      } else {
        message.replaceChildren(make('p', {}, failure(problem)));
      }
    }
  }
}

// doubtsAbout returns paragraphs that say why a text may be a slip.
function doubtsAbout(text, check) {
  if (text.trim() === '') {
    return [make('p', {}, make('strong', {}, 'The new value is empty.'))];
  }
  const mistake = check(text);
  return mistake ? [make('p', {}, make('strong', {}, 'This is no longer valid JSON. '),
    make('code', {}, ...visible(mistake)))] : [];
}

// failure returns the message for a write that failed, or whose outcome is unknown.
export const failure = (problem) => explain(problem.outcome === 'none' ? 'Nothing was written'
  : 'The write may or may not have been committed', problem);

// unsaved reports whether the user has typed something that isn't saved.
export function unsaved() {
  return [...document.querySelectorAll('#value textarea, #value input')]
    .some((field) => field.value !== field.defaultValue);
}

// mayLeave asks for confirmation before unsaved input is discarded.
export const mayLeave = () => !unsaved() || confirm('Discard your unsaved changes?');
addEventListener('beforeunload', (event) => unsaved() && event.preventDefault());
