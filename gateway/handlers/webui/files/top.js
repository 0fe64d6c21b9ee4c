// Shows the busiest keys, folders and clients of all gateways, as `ringkv top` does.
import { requestWithToken } from './api.js';
import { changed, count, explain, find, make, rate, size, visible, visibleName } from './dom.js';
import { folderOf, linkTo } from './folder.js';

// A column has a heading, a class, and a function that returns the content of its cell in a row.
const number = (heading, field, format = rate) => [heading, 'number', (row) => [format(row[field] ?? 0)]];
const text = (heading, field, kind = '') => [heading, kind, (row) => visible(row[field] || '–')];
const load = (heading, field, target) => [
  [heading, '', (row) => [make('a', { href: linkTo(field, target(row[field])) },
    ...visibleName(row[field] || 'All keys'))]],
  number('Reads/s', 'reads_per_second'), number('Writes/s', 'writes_per_second'),
  number('Bytes/s', 'bytes_per_second', (bytes) => size(Math.round(bytes))),
  text('Busiest client', 'client', 'client')];

const tables = {
  keys: load('Key', 'key', (key) => key),
  folders: load('Folder', 'folder', folderOf), // a client may list any prefix, such as app/d
  clients: [text('Client', 'address'), text('User agent', 'user_agent'), text('Token', 'token'),
    number('Requests/s', 'requests_per_second')],
};

const container = find('#busiest');
const choices = [...document.querySelectorAll('#top-choice button')];
let chosen = 'keys';
let top = null; // the last response; null after a failure

export async function refreshTop() {
  try {
    top = await (await requestWithToken('top', { signal: AbortSignal.timeout(10_000) })).json();
    find('#load').textContent = `${rate(top.requests_per_second)} requests per second at ` +
      `${count(top.gateways, 'gateway')}, in the last ${count(top.seconds, 'second')}.`;
  } catch (problem) {
    top = null;
    find('#load').replaceChildren(explain('Can\'t load them', problem));
  }
  if (!top || !container.querySelector(':focus')) { // the rows stay while the keyboard is on a link
    showTable();
  }
}

function showTable() {
  const rows = top?.[chosen] ?? [];
  const remarks = [
    top?.silent?.length > 0 && `${count(top.silent.length, 'gateway')} didn't respond: ${top.silent.join('; ')}.`,
    top?.restricted && (chosen === 'clients' ? 'The list of clients needs a token that may read all keys.'
      : `Only ${chosen} that your token may read are shown.`),
  ].filter(Boolean);
  if (changed(container, [chosen, rows, remarks])) {
    container.replaceChildren(...(rows.length > 0 ? [table(tables[chosen], rows)] : []),
      ...remarks.map((remark) => make('p', { class: 'incomplete' }, ...visible(remark))));
  }
}

for (const choice of choices) {
  choice.addEventListener('click', () => {
    chosen = choice.value;
    choices.forEach((other) => { other.ariaPressed = other === choice; });
    showTable();
  });
}

function table(columns, rows) {
  const cell = (row, [, kind, content]) => make('td', { class: kind }, ...content(row));
  return make('table', {},
    make('thead', {}, make('tr', {},
      ...columns.map(([heading, kind]) => make('th', { scope: 'col', class: kind }, heading)))),
    make('tbody', {}, ...rows.map((row) => make('tr', {}, ...columns.map((column) => cell(row, column))))));
}
