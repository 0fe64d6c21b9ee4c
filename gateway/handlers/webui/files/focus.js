// Keeps the keyboard's focus on the page and in view. If the focused element is removed or hidden, the focus goes to the
// nearest container that is left, instead of the start of the document. Code that knows a better place moves it on.

let ancestors = []; // the focused element and its ancestors, innermost first
let fallback = null; // the container that has the focus for lack of a better place

// isFocusLost reports whether the element that had the focus is gone, and no other has been chosen yet.
export function isFocusLost() {
  const focused = document.activeElement;
  return focused === document.body || focused === fallback || !focused.checkVisibility();
}

function rememberFocus() {
  ancestors = [];
  for (let element = document.activeElement; element && element !== document.body; element = element.parentElement) {
    ancestors.push(element);
  }
}

// focusContainer focuses an element that is no control. It stays focusable only for that long, so that a click into it
// still sets the place from which Tab goes on.
export function focusContainer(container) {
  if (!container.hasAttribute('tabindex')) {
    container.tabIndex = -1;
    container.addEventListener('blur', () => container.removeAttribute('tabindex'), { once: true });
  }
  fallback = container;
  container.focus({ preventScroll: true });
}

function recoverFocus() {
  if (ancestors.length > 0 && !ancestors[0].checkVisibility() && isFocusLost()) {
    focusContainer(ancestors.find((element) => element.checkVisibility()) ?? document.querySelector('main'));
  }
}

addEventListener('focusin', rememberFocus);
addEventListener('click', rememberFocus, { capture: true }); // a click on text clears the focus without a focusin
new MutationObserver(recoverFocus)
  .observe(document.body, { subtree: true, childList: true, attributeFilter: ['hidden', 'open'] });

// The dock floats above the page. The style sheet keeps that much of the window free when the browser scrolls.
const dock = document.querySelector('#dock');
new ResizeObserver(() => {
  document.documentElement.style.setProperty('--dock', `${dock.offsetHeight}px`);
  const focused = document.activeElement;
  const isCovered = focused.getBoundingClientRect().bottom > dock.getBoundingClientRect().top;
  if (dock.offsetHeight > 0 && isCovered && focused.matches('main *')) {
    focused.scrollIntoView({ block: 'nearest' });
  }
}).observe(dock);
