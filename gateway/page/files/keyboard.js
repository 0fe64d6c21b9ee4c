// Moves the focus by keyboard: / to the search field, and the arrow keys through the list below it.
import { find } from './dom.js';

const field = find('#key');

document.addEventListener('keydown', (event) => {
  if (event.ctrlKey || event.metaKey || event.altKey || event.isComposing || find('#keys').hidden ||
    find('dialog[open]')) {
    return;
  }
  const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
  if (event.key === '/' && !event.target.matches('input, textarea')) {
    event.preventDefault();
    field.focus();
    field.select();
  } else if (step && event.target.matches('#key, .list li > *')) {
    event.preventDefault();
    const stops = [field, ...document.querySelectorAll('.list:not([hidden]) li > :is(a, button)')];
    stops[stops.indexOf(event.target) + step]?.focus();
  } else if (event.key === 'Escape' && event.target.closest('#found')) {
    field.focus(); // a second Escape clears the field
  }
});
