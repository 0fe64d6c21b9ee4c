// Creates a key. The write has If-None-Match: *, so it never overwrites an existing key.
import { editorFor, editorKeys } from './code.js';
import { button, explain, make, setDisabled, visible } from './dom.js';
import { failure } from './edit.js';
import { linkTo } from './folder.js';
import { checkName } from './keyname.js';
import { write } from './kv.js';
import { withLabel } from './label.js';
import { reasonField } from './reason.js';
import { checkSyntax, syntaxWarning } from './syntax.js';

// createForm returns the form for a new key, whose name starts out as initial. It calls created with
// the name once the key is written. Cancel leads to the URL back.
export function createForm(initial, back, created) {
  const name = make('input', { id: 'name', value: initial, required: true, autocomplete: 'off',
    autocapitalize: 'off', spellcheck: 'false' });
  const value = make('textarea', { id: 'text', spellcheck: 'false', autocapitalize: 'off' });
  const message = make('div', { role: 'alert' });
  const create = make('button', { class: 'save' }, withLabel('Create'));
  const reason = reasonField();
  const form = make('form', { id: 'create' }, make('h2', {}, 'New key'), message,
    make('label', { for: 'name' }, 'Key'), name, make('label', { for: 'text' }, 'Value'),
    editorFor(value, () => checkSyntax(name.value, '', value.value, { optional: true })), reason.element,
    make('p', { class: 'actions' }, create, make('a', { href: back }, 'Cancel'), editorKeys()));
  const report = (...text) => message.replaceChildren(make('p', {}, ...text));
  let accepted; // the name that the user wants despite a warning
  let acceptedValue; // the name and the text that the user wants despite their syntax
  const offerAnyway = (accept) => message.append(make('p', {}, button(withLabel('Create anyway'), () => {
    accept();
    create.focus(); // the next message replaces this button
    form.requestSubmit();
  })));

  form.addEventListener('submit', async (event) => {
    event.preventDefault();
    if (create.ariaDisabled) { // the last submission is under way
      return;
    }
    const key = name.value;
    const text = value.value;
    const mistake = key !== accepted && checkName(key, text !== '');
    if (mistake) {
      report(`Nothing was written: ${mistake.reason}.`);
      if (!mistake.refused) {
        offerAnyway(() => { accepted = key; });
      }
      return;
    }
    setDisabled(create, true);
    const isAccepted = acceptedValue?.key === key && acceptedValue.text === text;
    const verdict = isAccepted ? {} : await checkSyntax(key, '', text);
    const isRefused = [400, 403, 414].includes(verdict.problem?.status); // as the write would be
    if (isRefused) {
      report(explain('Nothing was written', verdict.problem));
    } else if (verdict.broken || verdict.problem) {
      message.replaceChildren(...syntaxWarning(key, verdict));
      offerAnyway(() => { acceptedValue = { key, text }; });
    } else if (form.isConnected) { // the user may have cancelled meanwhile
      await store(key, text);
    }
    setDisabled(create, false);
  });

  async function store(key, text) {
    try {
      await write({ key }, text, reason);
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
  }
  return form;
}
