// Tells and formats the time. Ages go by the gateway's clock, since the browser's may be wrong.

let offset = 0; // ms by which the gateway's clock is ahead of the browser's

// setClock takes the gateway's time from a response, to the second.
export function setClock(response) {
  offset = Date.parse(response.headers.get('Date')) - Date.now() || offset;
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
