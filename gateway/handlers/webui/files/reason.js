// Asks why the user makes a change, and shows the reason that a change has.
import { make, visible } from './dom.js';

// reasonField returns a labelled field for a confirmation. Its member headers has the headers that send its text.
export function reasonField() {
  // The gateway keeps 512 bytes, and a proxy may reject a long header.
  const input = make('input', { name: 'reason', maxlength: 512, autocomplete: 'off', placeholder: 'Optional' });
  return {
    element: make('label', { class: 'reason-field' }, 'Reason', input),
    get headers() {
      const text = input.value.trim().toWellFormed();
      return text ? { 'Ringkv-Reason': encodeURIComponent(text) } : {};
    },
  };
}

// reasonOf returns the nodes that show the reason of a change, none if it has no reason.
export const reasonOf = ({ reason }) => (reason
  ? [make('span', { class: 'reason' }, make('bdi', {}, ...visible(reason)))] : []);
