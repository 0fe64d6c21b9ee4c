// Asks the gateway whether a new value is broken. The rule is that of the ringkv command, and the page adds none.
import { pathOf, requestWithToken } from './api.js';
import { explain, make, visible } from './dom.js';
import { fromPage } from './kv.js';

const maxLength = 1 << 20; // syntax.MaxBytes
const timeout = 15_000; // ms

// checkSyntax returns the gateway's verdict: { broken, format, line, reason }, or { problem } if there is none. If the
// check is optional, a refusal doesn't ask for a token.
export async function checkSyntax(key, old, value, { optional } = {}) {
  if (value.length > maxLength) {
    return { broken: false };
  }
  try {
    const answer = await requestWithToken(pathOf('syntax/', key), { method: 'POST', headers: fromPage, optional,
      body: JSON.stringify({ old, value: value.toWellFormed() }), signal: AbortSignal.timeout(timeout) });
    return await answer.json();
  } catch (problem) {
    return { problem };
  }
}

// syntaxWarning returns the paragraphs that warn of a verdict. A good one has none.
export function syntaxWarning(key, { broken, format, line, reason, problem }) {
  if (problem) {
    return [make('p', {}, explain('The syntax couldn\'t be checked', problem))];
  }
  return broken ? [make('p', {}, make('strong', {}, 'The new value of ', ...visible(key),
    ` is not valid ${format}, at line ${line}: `), ...visible(reason), '.')] : [];
}
