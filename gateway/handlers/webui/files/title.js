// Sets the document's title, which tells tabs and entries of the browser's history apart.
import { make, visible } from './dom.js';

const cluster = document.title; // ringkv and the -label
let subject = '';
let hasWarning = false;

function update() {
  document.title = `${hasWarning ? '⚠ ' : ''}${subject} – ${cluster}`;
}

// setTitle names what the page shows, such as a key.
export function setTitle(text) {
  subject = make('span', {}, ...visible(text)).textContent;
  update();
}

// warnInTitle adds or removes the sign that the cluster needs attention.
export function warnInTitle(warns) {
  hasWarning = warns;
  update();
}
