// Tells and formats the time. Ages go by the gateway's clock, since the browser's may be wrong.
import { make } from './dom.js';

let offset = 0; // ms by which the gateway's clock is ahead of the browser's
let onFirstResponse;

// clockIsSet resolves at the first response. Until then, gatewayTime is the browser's.
export const clockIsSet = new Promise((resolve) => { onFirstResponse = resolve; });

// setClock takes the gateway's time from a response, to the second.
export function setClock(response) {
  offset = Date.parse(response.headers.get('Date')) - Date.now() || offset;
  onFirstResponse();
}

// gatewayTime returns the gateway's time in Unix milliseconds.
export const gatewayTime = () => Date.now() + offset;

const relative = new Intl.RelativeTimeFormat('en');

export function ago(time) {
  const minutes = (gatewayTime() - new Date(time)) / 60000;
  const [amount, unit] = minutes >= 48 * 60 ? [minutes / (24 * 60), 'day']
    : minutes >= 120 ? [minutes / 60, 'hour'] : [minutes, 'minute'];
  return minutes < 1 ? 'just now' : relative.format(-Math.floor(amount), unit);
}

export const local = (time) => new Date(time).toLocaleString([], { dateStyle: 'medium', timeStyle: 'medium' });

// age returns an element that says how long ago a time was. refreshAges keeps all of them true.
export const age = (time) => make('time', { class: 'age', datetime: time, title: local(time) }, ago(time));

export function refreshAges() {
  for (const element of document.querySelectorAll('.age')) {
    if (element.textContent !== ago(element.dateTime)) {
      element.textContent = ago(element.dateTime);
    }
  }
}

const stepBits = 11n; // of a version's clock reading, below its Unix milliseconds: see record.Version

// timeOfVersion returns when the version in an ETag was written.
export const timeOfVersion = (tag) => new Date(Number(BigInt(`0x${tag.slice(1, 17)}`) >> stepBits)).toISOString();
