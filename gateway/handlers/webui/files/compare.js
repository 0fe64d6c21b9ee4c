// Compares the current values of two keys, such as a service's settings in staging and in production.
import { diffView } from './diffview.js';
import { command, explain, gatewayFlag, make, visibleName } from './dom.js';
import { isFolder, linkTo } from './folder.js';
import { maxComparedBytes, readCurrent } from './kv.js';

// linkToComparison returns the page's URL for a comparison. Without other, it asks for that name.
export const linkToComparison = (key, other = '') => `?${new URLSearchParams({ key, compare: other })}`;

// comparisonOf returns a form for the name of the other key, and the comparison with other unless that is empty. It
// calls chosen with the URL for the name that the user enters.
export function comparisonOf(key, other, chosen) {
  // The other name tends to differ in one segment, so the field starts out with the key's own.
  const name = make('input', { id: 'other', value: other || key, required: true, autocomplete: 'off',
    autocapitalize: 'off', spellcheck: 'false', enterkeyhint: 'go' });
  const close = make('a', { class: 'button', href: linkTo('key', key) }, 'Close');
  const form = make('form', { id: 'compare' }, make('label', { for: 'other' }, 'Compare with the key'),
    make('p', { class: 'actions' }, name, make('button', { class: 'review' }, 'Compare'),
      ...(other ? [make('a', { class: 'button', href: linkToComparison(other, key) }, 'Swap')] : []), close));
  form.addEventListener('submit', (event) => {
    event.preventDefault();
    chosen(linkToComparison(key, name.value));
  });
  form.addEventListener('keydown', (event) => {
    if (event.key === 'Escape' && !event.isComposing) {
      event.preventDefault();
      close.click();
    }
  });
  const result = make('div', { id: 'comparison' });
  if (other) {
    result.append(make('p', { class: 'where' }, 'Loading …'));
    compare(key, other).then((nodes) => result.replaceChildren(...nodes));
  }
  return [form, result];
}

const alert = (...content) => make('p', { role: 'alert' }, ...content);
const strong = (name) => make('strong', {}, ...visibleName(name));

async function compare(key, other) {
  if (key === other) {
    return [alert('This is the same key. Enter the name of another one.')];
  }
  const sides = await Promise.all([key, other].map(readSide));
  const obstacles = sides.map(({ obstacle }) => obstacle).filter(Boolean);
  if (obstacles.length > 0) {
    return obstacles;
  }
  const [first, second] = sides.map(({ value }) => value);
  const legend = (kind, sign, name) => make('p', { class: 'side' }, make('b', { class: kind }, sign),
    make('a', { href: linkTo('key', name) }, ...visibleName(name)));
  return [legend('minus', '−', key), legend('plus', '+', other), diffView(first, second, 'The values are equal.'),
    ...(first.whole && second.whole ? [] : [make('p', { class: 'where' }, 'To compare the whole values, run ',
      command(['ringkv', 'diff', ...gatewayFlag], key, other), '.')])];
}

// readSide returns the value of a key, or else an obstacle: the message that says why there is none to compare.
async function readSide(key) {
  try {
    const value = await readCurrent(key, maxComparedBytes);
    const mayBeFolder = value.version === null || (key.endsWith('/') && value.size === 0);
    if (mayBeFolder && await isFolder(key.endsWith('/') ? key : `${key}/`)) {
      return { obstacle: alert(strong(key), ' is a folder. Enter the name of a key, or compare two folders with ',
        make('code', {}, 'ringkv diff'), '.') };
    }
    return value.version === null
      ? { obstacle: alert('The key ', strong(key), ' doesn\'t exist. Enter a full name, with its folders.') }
      : { value };
  } catch (problem) {
    return { obstacle: alert('Can\'t read ', strong(key), explain('', problem)) };
  }
}
