// Edits a value. The write is conditional on the version that was shown, so no update is lost.
import { make, visible } from './dom.js';
import { readCurrent, textOf, write } from './kv.js';

const label = document.querySelector('#label')?.textContent;

// withLabel adds the cluster's -label to a button's text, so that nobody writes to the wrong cluster.
export const withLabel = (what) => (label ? `${what} in ${label}` : what);

// edit shows an editor in container. When it closes, it calls done with a message for the user.
export function edit(value, container, done) {
  if (value.flags) {
    done(losesFlags(value));
    return;
  }
  const area = make('textarea', { 'aria-label': 'New value', spellcheck: 'false', rows: 12 });
  // A textarea normalizes line endings to \n.
  const lineEnding = value.text.includes('\r\n') ? '\r\n' : '\n';
  const text = () => area.value.replaceAll('\n', lineEnding);
  area.defaultValue = value.text;
  if (text() !== value.text) {
    done('This value can\'t be edited here because it has mixed line endings. Download it instead.');
    return;
  }
  const message = make('div', { role: 'alert' });
  const button = make('button', { class: 'save' }, withLabel('Save'));
  const cancel = make('button', { type: 'button' }, 'Cancel');
  const form = make('form', {}, message, area, make('p', { class: 'actions' }, button, cancel));
  container.replaceChildren(form);
  area.setSelectionRange(0, 0);
  area.focus();

  cancel.addEventListener('click', () => done(''));
  let accepted; // the text that the user wants to save although it isn't JSON
  form.addEventListener('submit', async (event) => {
    event.preventDefault();
    const mistake = text() !== accepted && isJSON(value) && syntaxError(text());
    if (mistake) {
      askAboutJSON(mistake, message, area, () => {
        accepted = text();
        form.requestSubmit();
      });
      return;
    }
    button.disabled = true;
    try {
      await write(value, text());
      done('Saved.');
    } catch (problem) {
      const now = problem.status === 412 ? await readCurrent(value.key).catch(() => null) : null;
      if (now?.version && now.whole && textOf(now) === text()) {
        done('Saved.'); // an earlier attempt succeeded, but its response was lost
      } else if (now) {
        value = { ...value, ...now };
        message.replaceChildren(...conflict(now));
        button.hidden = Boolean(now.flags);
      } else {
        message.replaceChildren(make('p', {}, failure(problem)));
      }
    }
    button.disabled = false;
  });
}

// syntaxError returns why a text isn't JSON, or nothing if it is.
function syntaxError(text) {
  try {
    JSON.parse(text);
    return '';
  } catch (error) {
    return error.message;
  }
}

// isJSON reports whether a value is a JSON document. Without that type, a value such as 40 or true is plain text.
const isJSON = ({ text, type }) => (/^\s*[[{]/.test(text) || /[/+]json\b/.test(type)) && !syntaxError(text);

// askAboutJSON asks in container whether to save the text of area, and calls save if so.
function askAboutJSON(mistake, container, area, save) {
  const back = make('button', { type: 'button' }, 'Keep editing');
  const anyway = make('button', { type: 'button' }, withLabel('Save anyway'));
  const close = () => {
    container.replaceChildren();
    area.focus();
  };
  back.addEventListener('click', close);
  anyway.addEventListener('click', () => {
    close();
    save();
  });
  container.replaceChildren(make('p', {}, make('strong', {}, 'This is no longer valid JSON.'), ' Save it anyway?'),
    make('p', {}, make('code', {}, ...visible(mistake))), make('p', { class: 'actions' }, back, anyway));
  back.focus(); // so that pressing Enter twice saves nothing
}

const losesFlags = ({ flags }) =>
  `Editing here would reset the key's flags. Use consul kv put -flags=${flags}.`;

// failure returns the message for a write that failed, or whose outcome is unknown.
export const failure = (problem) => `${problem.outcome === 'none' ? 'Nothing was written'
  : 'The write may or may not have been committed'}: ${problem.message}.`;

// conflict describes a concurrent write. The next save is conditional on that write's version.
function conflict(now) {
  if (now.version === null) {
    return [make('p', {}, 'Somebody else has deleted this key since you opened it. Nothing was ' +
      'written. Save again to recreate it with your text.')];
  }
  const text = textOf(now) ?? '(binary data)';
  return [make('p', {}, 'Somebody else has changed this key since you opened it. Nothing was ' +
    'written. The current value is:'),
  make('pre', { tabindex: 0 }, ...visible(text), now.whole ? '' : ' …'),
  make('p', {}, now.flags ? losesFlags(now)
    : 'Your text is still below. Save again to replace the value above with it.')];
}

// unsaved reports whether the user has typed something that isn't saved.
export function unsaved() {
  return [...document.querySelectorAll('#value textarea, #value input')]
    .some((field) => field.value !== field.defaultValue);
}

// mayLeave asks for confirmation before unsaved input is discarded.
export const mayLeave = () => !unsaved() || confirm('Discard your unsaved changes?');
addEventListener('beforeunload', (event) => unsaved() && event.preventDefault());
