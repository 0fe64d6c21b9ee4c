// Finds the names of a folder's list that are still in Consul, and so have no history and no backup.
import { pathOf, requestWithToken } from './api.js';

const pageSize = 1000;
const maxPages = 10;

// readOwnList returns a page of ringkv's own names in a folder, and the prefixes that Consul has there.
async function readOwnList(folder, parameters) {
  try {
    const answer = await requestWithToken(`${pathOf('list/', folder)}?${new URLSearchParams(parameters)}`, { optional: true });
    const { keys = [], folders = [], next = null } = await answer.json();
    const header = answer.headers.get('Ringkv-In-Consul');
    const prefixes = header?.split(',').map((name) => (name === '*' ? '' : decodeURIComponent(name))) ?? [];
    return { names: [...keys.map(({ key }) => key), ...folders], next, prefixes };
  } catch (problem) {
    if (problem.status === 501) { // Consul has all of the folder
      return { names: [], next: null, prefixes: [folder] };
    }
    throw problem;
  }
}

// notesOnConsul returns a note for each of a folder's names that Consul has, as a whole or in part.
export async function notesOnConsul(folder, names) {
  const notes = new Map();
  const { prefixes } = await readOwnList(folder, { limit: 1 });
  if (prefixes.length === 0) {
    return notes;
  }
  // A prefix of Consul may have adopted subfolders. Those are the ones in which ringkv lists keys.
  const own = new Set();
  for (let pages = 0, after = ''; after !== null; pages++) {
    if (pages === maxPages) {
      return notes;
    }
    const page = await readOwnList(folder, { limit: pageSize, after });
    page.names.forEach((name) => own.add(name));
    after = page.next;
  }
  for (const name of names) {
    const isFolder = name.endsWith('/') && name !== folder;
    const overlaps = prefixes.some((prefix) => name.startsWith(prefix) || (isFolder && prefix.startsWith(name)));
    if (overlaps && !own.has(name)) {
      notes.set(name, 'in Consul');
    } else if (overlaps && isFolder && (await readOwnList(name, { limit: 1 })).prefixes.length > 0) {
      notes.set(name, 'partly in Consul');
    }
  }
  return notes;
}
