// Creates a key. The write has If-None-Match: *, so it never overwrites an existing key.
import { editorFor } from './code.js';
import { button, make, visible } from './dom.js';
import { failure, withLabel } from './edit.js';
import { linkTo } from './folder.js';
import { checkName } from './keyname.js';
import { write } from './kv.js';

// createForm returns the form for a new key, whose name starts out as initial. It calls created with
// the name once the key is written. Cancel leads to the URL back.
export function createForm(initial, back, created) {
  const name = make('input', { id: 'name', value: initial, required: true, autocomplete: 'off',
    autocapitalize: 'off', spellcheck: 'false' });
  const value = make('textarea', { id: 'text', spellcheck: 'false', autocapitalize: 'off' });
  const message = make('div', { role: 'alert' });
  const create = make('button', { class: 'save' }, withLabel('Create'));
  const form = make('form', { id: 'create' }, make('h2', {}, 'New key'), message,
    make('label', { for: 'name' }, 'Key'), name, make('label', { for: 'text' }, 'Value'), editorFor(value),
    make('p', { class: 'actions' }, create, make('a', { href: back }, 'Cancel')));
  const report = (...text) => message.replaceChildren(make('p', {}, ...text));
  let accepted; // the name that the user wants despite a warning

  form.addEventListener('submit', async (event) => {
    event.preventDefault();
    const key = name.value;
    const mistake = key !== accepted && checkName(key, value.value !== '');
    if (mistake) {
      report(`Nothing was written: ${mistake.reason}.`);
      if (!mistake.refused) {
        message.append(make('p', {}, button(withLabel('Create anyway'), () => {
          accepted = key;
          form.requestSubmit();
        })));
      }
      return;
    }
    create.disabled = true;
    try {
      await write({ key }, value.value);
      if (form.isConnected) { // the user may have opened another key meanwhile
        form.remove(); // its input no longer counts as unsaved
        created(key);
      }
    } catch (problem) {
      if (problem.status === 412) {
        report('Nothing was written: ', make('a', { href: linkTo('key', key) }, ...visible(key)),
          ' already exists. Choose another name, or open the key to edit it.');
      } else {
        report(failure(problem));
      }
    }
    create.disabled = false;
  });
  return form;
}
