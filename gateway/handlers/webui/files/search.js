// Searches a folder and its subfolders: the names while the user types, and the values on request. A search
// reads a page at a time, keeps only its matches, and pauses at the limits below until the user continues it.
import { count, explain, find, make, visible, visibleName } from './dom.js';
import { characterStart, standInFor, textOf } from './encoding.js';
import { keyRow, linkTo, shownFolder } from './folder.js';
import { listKeys, listNames, needsToken } from './list.js';

const maxMatches = 200;
const namesPerPage = 5000;
const maxPages = 20; // at most 100,000 names, or 20,000 values
const contextLength = 24; // characters of a value that are shown before its match
const typingPause = 120; // ms before a search for names begins
const cacheTime = 30_000; // ms for which the next keystrokes reuse the names

const field = find('#key');
const results = find('#found');
let current = null; // the search whose results are shown
let cache = null; // the first maxPages pages of names in a folder

// searchedFolder returns the folder whose search results are shown, or null.
export const searchedFolder = () => current?.folder ?? null;

// searchedPattern returns what the shown results have in their values, or null.
export const searchedPattern = () => (current?.inValues ? current.pattern : null);

// endSearch cancels the search, and shows the folder's list again.
export function endSearch() {
  current?.running.abort();
  current = cache = null;
  field.value = '';
  showResults(false);
  results.replaceChildren();
}

function showResults(shown) {
  results.hidden = !shown;
  find('#folder').hidden = shown;
}

// bestMatch returns the URL that Enter opens: the key with the very name in the field, or else the first match, or
// else the key or folder of that name, which may have a history. A name without a slash is in the searched folder. It
// returns null if the user has typed on meanwhile.
export async function bestMatch() {
  const search = current;
  await search?.finished;
  if (search === null || search !== current) {
    return null;
  }
  const { folder, text, inValues, list } = search;
  const [first] = list.querySelectorAll('[data-key]');
  if (inValues) {
    return first?.getAttribute('href') ?? null;
  }
  const mayBeFullName = text.includes('/') && !isComplete(search);
  const named = (name) => linkIn(list, name) ?? linkIn(list, folder + name);
  const link = named(field.value) ?? named(text) ?? (mayBeFullName ? null : first);
  if (link) {
    return link.getAttribute('href');
  }
  endSearch();
  return linkTo(kindOf(text), text.includes('/') ? text : folder + text);
}

const kindOf = (name) => (name.endsWith('/') ? 'folder' : 'key');

const linkIn = (list, key) => list.querySelector(`[data-key="${CSS.escape(key)}"]`);

// withoutPadding drops the spaces and invisible characters around a text, which come along when it is copied.
const withoutPadding = (text) => text.replace(/^[\s\p{Cf}]+|[\s\p{Cf}]+$/gu, '') || text;

// patternOf matches a text in any case, with any kind of space, and with or without its invisible characters. A byte
// that isn't UTF-8 matches the escape that shows it, such as \xe9, and its character in Latin-1, as for ringkv grep.
const patternOf = (text) => new RegExp(text.replace(/[\\^$.*+?()[\]{}|]/g, '\\$&')
  .replace(/(?<!^)\p{Cf}/gu, '$&?').replace(/\p{Zs}/gu, '\\p{Zs}')
  .replace(/\\\\x([89a-f][0-9a-f])/gi, (escape, hex) => `(?:${escape}|${standInFor(parseInt(hex, 16))})`)
  .replace(/[\xa1-\xff]/g, (character) => `[${character}${latin1StandIns(character)}]`), 'iu');

// latin1StandIns returns the stand-ins for the bytes of a character in Latin-1, in both cases.
const latin1StandIns = (character) => [character.toLowerCase(), character.toUpperCase()]
  .filter((form) => /^[\xa1-\xff]$/.test(form)).map((form) => standInFor(form.charCodeAt(0))).join('');

function start(inValues) {
  const folder = current?.folder ?? shownFolder();
  const text = withoutPadding(field.value);
  if (text === '') {
    endSearch();
    return;
  }
  current?.running.abort();
  if (cache?.folder !== folder || performance.now() > cache.until) {
    cache = { folder, pages: new Map(), until: performance.now() + cacheTime };
  }
  // Names are shown and matched without their folder, which the user may type nevertheless.
  const wanted = (!inValues && text.startsWith(folder) && text.slice(folder.length)) || text;
  current = {
    folder, text, inValues, cached: cache.pages,
    pattern: patternOf(wanted),
    unread: [], // the rest of the last page
    next: '', // the cursor of the next page; null after the last
    keys: 0, matches: 0, binary: 0, filtered: false, inConsul: false,
    list: make('ul', { tabindex: -1 }), status: make('span', { role: 'status' }),
    control: make('button', { type: 'button', class: 'link' }),
  };
  const search = current;
  search.control.addEventListener('click', () => {
    if (search.running.signal.aborted) {
      search.finished = run(search);
    } else {
      search.running.abort();
    }
  });
  results.replaceChildren(make('p', { class: 'progress' }, search.status, search.control), search.list);
  showResults(true);
  find('#keys').dataset.pane = 'list';
  search.finished = run(search, inValues ? 0 : typingPause);
}

// run continues a search until it ends, reaches a limit, fails or is stopped.
async function run(search, delay = 0) {
  const running = search.running = new AbortController();
  search.list.querySelectorAll('.remark').forEach((remark) => remark.remove());
  search.status.textContent = 'Searching …';
  search.status.className = '';
  search.control.textContent = 'Stop';
  let failure;
  try {
    await new Promise((resolve) => setTimeout(resolve, delay));
    await scan(search, running.signal);
  } catch (problem) {
    failure = running.signal.aborted ? null : problem;
  }
  running.abort();
  if (search.running === running) {
    showOutcome(search, failure);
  }
}

const isComplete = ({ unread, next }) => unread.length === 0 && next === null;

async function scan(search, signal) {
  const enough = search.matches + maxMatches;
  for (let pages = 0; !isComplete(search) && search.matches < enough;) {
    if (search.unread.length > 0) {
      examine(search, search.unread.pop());
      continue;
    }
    if (pages++ === maxPages) {
      return;
    }
    search.status.textContent = `Searching … ${search.keys > 0 ? `${count(search.keys, 'key')} so far` : ''}`;
    const page = await (search.inValues ? listKeys(search.folder, { after: search.next, values: '' }, signal)
      : readNames(search, signal));
    signal.throwIfAborted();
    search.unread = page.keys.toReversed();
    search.next = page.next;
    search.filtered ||= page.filtered;
    search.inConsul ||= page.inConsul;
  }
}

// readNames returns the next page of names in the form of listKeys, from the cache if it is there.
async function readNames({ folder, next, cached }, signal) {
  let page = cached.get(next);
  if (!page) {
    page = await listNames(folder, { per_page: namesPerPage, next_token: next }, signal);
    page.filtered ||= page.names.length === 0 && !next && await needsToken(folder);
    if (cached.size < maxPages) {
      cached.set(next, page);
    }
  }
  return { ...page, keys: page.names.map((key) => ({ key })) };
}

// examine adds a key to the results if it matches.
function examine(search, { key, value, encoding }) {
  const name = key.slice(search.folder.length) || key;
  const text = search.inValues ? textOfListed(value, encoding) : name;
  search.keys++;
  if (text === null) {
    search.binary++;
    return;
  }
  const match = search.pattern.exec(text);
  if (match) {
    search.matches++;
    search.list.append(search.inValues
      ? keyRow(key, ...visibleName(name), make('small', {}, ...excerpt(match))) : keyRow(key, ...marked(match)));
  }
}

// textOfListed is textOf for a value in a list, which has it in base64 unless it is UTF-8.
function textOfListed(value, encoding) {
  if (encoding !== 'base64') {
    return value.includes('\0') ? null : value;
  }
  const decoded = atob(value);
  return textOf({ bytes: new Uint8Array(decoded.length).map((_, i) => decoded.charCodeAt(i)), whole: true });
}

// marked returns a text from one index to another, with its match highlighted.
function marked({ 0: found, index, input }, from = 0, to = input.length) {
  const end = index + found.length;
  return [...visible(input.slice(characterStart(input, from), index)), make('mark', {}, ...visible(found)),
    ...visible(input.slice(end, characterStart(input, to)))];
}

// excerpt returns the line of a match, or the part of a long line around it.
function excerpt(match) {
  const { 0: found, index, input } = match;
  const end = index + found.length;
  const line = input.slice(Math.max(index - contextLength, 0), index).split('\n').at(-1);
  const [after] = input.slice(end, end + 4 * contextLength).split(/[\r\n]/);
  const cut = line.length === contextLength && index > contextLength;
  return [cut ? '…' : '', ...marked(match, index - line.trimStart().length, end + after.length)];
}

// showOutcome says what was searched, and what wasn't.
function showOutcome(search, failure) {
  const { folder, text, inValues, keys, matches, binary, filtered, inConsul, list, status, control } = search;
  const complete = isComplete(search);
  const searched = count(keys - binary, `${filtered ? 'readable ' : ''}${inValues ? 'value' : 'name'}`);
  status.textContent = failure ? `${count(matches, 'match', 'matches')} before the search failed`
    : `${count(matches, 'match', 'matches')} in ${complete ? '' : 'the first '}${searched}`;
  status.className = complete ? '' : 'incomplete';
  if (complete && document.activeElement === control) {
    field.focus();
  }
  control.hidden = complete;
  control.textContent = failure ? 'Try again' : 'Continue';

  const remark = (...content) => list.append(make('li', { class: 'remark' }, ...content));
  if (failure) {
    remark(explain('Can\'t search', failure));
  }
  if (!inValues && matches === 0 && text.startsWith('/')) {
    remark('Leave out the leading slash: it counts as part of the name.');
  }
  if (filtered) {
    remark('Keys that need another token weren\'t searched.');
  }
  if (inConsul) {
    remark('Keys that are stored in Consul weren\'t searched.');
  }
  if (binary > 0) {
    remark(`Skipped ${count(binary, 'binary value')}.`);
  }
  if (folder !== '') {
    const everywhere = make('button', { type: 'button', class: 'link' }, 'Search all folders');
    everywhere.addEventListener('click', () => searchAll(text, inValues));
    remark(everywhere);
  }
  if (!inValues && (folder === '' || text.includes('/')) && !linkIn(list, text)) { // it may have been deleted
    const kind = kindOf(text);
    remark(make('a', { href: linkTo(kind, text) }, `Look up the ${kind} `, ...visibleName(text)));
  }
}

function searchAll(text, inValues) {
  find('#path a').click();
  if (current === null) { // otherwise the user has chosen to keep an unsaved edit
    field.value = text;
    field.focus();
    start(inValues);
  }
}

field.addEventListener('input', () => start(false));
find('#grep').addEventListener('click', () => {
  if (field.reportValidity()) {
    start(true);
    field.focus(); // the arrow keys lead from there to the results
  }
});
document.addEventListener('keyschange', () => {
  cache = null;
  if (current) {
    const { pane } = find('#keys').dataset;
    start(current.inValues);
    find('#keys').dataset.pane = pane;
  }
});
