// Handles the keys that work across the page: / goes to the search field, the arrow keys move through the list below it,
// and Escape cancels a confirmation.
import { find } from './dom.js';

const field = find('#key');
const rowSelector = '.list li > :is(a, button)';

// Speech input can trigger a shortcut of one character by accident, so the user can turn it off.
const shortcut = find('#shortcut');
const shortcutOffItem = 'shortcut off';
shortcut.checked = !localStorage.getItem(shortcutOffItem);
shortcut.addEventListener('change', () => (shortcut.checked ? localStorage.removeItem(shortcutOffItem)
  : localStorage.setItem(shortcutOffItem, 'true')));

document.addEventListener('keydown', (event) => {
  const hasModifier = event.ctrlKey || event.metaKey || event.altKey;
  if (hasModifier || event.isComposing || event.defaultPrevented || find('dialog[open]')) {
    return;
  }
  if (event.key === 'Escape' && !event.repeat) { // a held key would also close the next message
    escapeFrom(event.target);
  } else if (event.key === '/' && shortcut.checked && field.checkVisibility() && !event.target.matches('input, textarea')) {
    event.preventDefault();
    field.focus();
    field.select();
  } else if (event.target === field || event.target.matches(rowSelector)) {
    moveInList(event);
  }
});

// escapeFrom presses the cancelButton that is nearest to an element. The editor and the search have their own use for Escape.
function escapeFrom(element) {
  if (element.closest('#found')) {
    field.focus(); // a second Escape clears the field
    return;
  }
  if (element.matches('textarea') || (element === field && field.value !== '')) {
    return;
  }
  for (let container = element; container; container = container.parentElement) {
    const cancel = [...container.querySelectorAll('.cancel')].find((button) => button.checkVisibility());
    if (cancel) {
      cancel.click();
      return;
    }
  }
}

function moveInList(event) {
  const keys = event.target === field ? ['ArrowDown', 'ArrowUp'] : ['ArrowDown', 'ArrowUp', 'Home', 'End'];
  if (keys.includes(event.key)) {
    event.preventDefault();
    const stops = [field, ...find('.list:not([hidden])').querySelectorAll(rowSelector)];
    const at = stops.indexOf(event.target);
    stops[{ ArrowDown: at + 1, ArrowUp: at - 1, Home: 1, End: stops.length - 1 }[event.key]]?.focus();
  }
}

// keepOneTabStop lets Tab stop at only one row of a list: the focused one, or else the open key, the last stop, or the first.
function keepOneTabStop(list) {
  const rows = [...list.querySelectorAll('li:not(.remark) > :is(a, button)')];
  const stop = rows.find((row) => row === document.activeElement) ?? rows.find((row) => row.ariaCurrent) ??
    rows.find((row) => row.getAttribute('tabindex') === '0') ?? rows[0];
  rows.filter((row) => row !== stop && row.tabIndex === 0).forEach((row) => { row.tabIndex = -1; });
  stop?.setAttribute('tabindex', '0');
}

for (const list of document.querySelectorAll('.list')) {
  list.addEventListener('focusin', () => keepOneTabStop(list));
  new MutationObserver(() => keepOneTabStop(list))
    .observe(list, { subtree: true, childList: true, attributeFilter: ['aria-current'] });
}
