// Creates a key. The write has If-None-Match: *, so it never overwrites an existing key.
import { make, visible } from './dom.js';
import { failure, withLabel } from './edit.js';
import { linkTo } from './folder.js';
import { write } from './kv.js';

// createForm returns the form for a new key, whose name starts out as initial. It calls created with
// the name once the key is written. Cancel leads to the URL back.
export function createForm(initial, back, created) {
  const name = make('input', { id: 'name', value: initial, required: true, autocomplete: 'off',
    autocapitalize: 'off', spellcheck: 'false' });
  const value = make('textarea', { id: 'text', spellcheck: 'false', rows: 8 });
  const message = make('div', { role: 'alert' });
  const create = make('button', { class: 'save' }, withLabel('Create'));
  const form = make('form', { id: 'create' }, make('h2', {}, 'New key'), message,
    make('label', { for: 'name' }, 'Key'), name, make('label', { for: 'text' }, 'Value'), value,
    make('p', { class: 'actions' }, create, make('a', { href: back }, 'Cancel')));
  const report = (...text) => message.replaceChildren(make('p', {}, ...text));

  form.addEventListener('submit', async (event) => {
    event.preventDefault();
    const key = name.value;
    const mistake = checkName(key);
    if (mistake) {
      report(`Nothing was written: ${mistake}.`);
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

// checkName returns why a name is refused although /kv/ would take it, or nothing if it isn't.
function checkName(key) {
  if (key !== key.trim()) {
    return `the name ${key === key.trimEnd() ? 'begins' : 'ends'} with a space, so it only looks like the name ` +
      'that clients will ask for. Remove the space';
  }
  if (key.startsWith('/') || key.includes('//')) {
    return 'the key list and Consul clients can\'t reach a key with a leading or a double slash';
  }
  return key.endsWith('/') ? 'a name that ends in a slash is a folder, so add the key\'s name' : '';
}
