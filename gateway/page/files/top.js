// Shows the busiest keys, folders and clients of all gateways, as `ringkv top` does.
import { requestWithToken } from './api.js';
import { changed, count, find, make, rate, size, visible, visibleName } from './dom.js';
import { linkTo } from './folder.js';

// A column has a heading, a class, and a function that returns the content of its cell in a row.
const number = (heading, field, format = rate, kind = '') => [heading, `number ${kind}`,
  (row) => [format(row[field] ?? 0)]];
const text = (heading, field, kind = '') => [heading, kind, (row) => visible(row[field] || '–')];
const load = (heading, field) => [
  [heading, '', (row) => [make('a', { href: linkTo(field, row[field]) }, ...visibleName(row[field] || '/'))]],
  number('Reads/s', 'reads_per_second'), number('Writes/s', 'writes_per_second'),
  number('Bytes/s', 'bytes_per_second', (bytes) => size(Math.round(bytes)), 'wide'),
  text('Busiest client', 'client', 'client wide')];

const tables = {
  keys: load('Key', 'key'),
  folders: load('Folder', 'folder'),
  clients: [text('Client', 'address'), text('User agent', 'user_agent'), text('Token', 'token', 'wide'),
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
    find('#load').textContent = `Can't load them: ${problem.message}.`;
  }
  if (!top || !container.contains(document.activeElement)) { // the rows stay while the keyboard is on a link
    showTable();
  }
}

function showTable() {
  const [rows, silent] = [top?.[chosen] ?? [], top?.silent ?? []];
  if (changed(container, [chosen, rows, silent])) {
    container.replaceChildren(...(rows.length > 0 ? [table(tables[chosen], rows)] : []),
      ...(silent.length > 0 ? [make('p', { class: 'incomplete' },
        ...visible(`${count(silent.length, 'gateway')} didn't answer: ${silent.join('; ')}.`))] : []));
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
  const cell = (row, [, kind, content]) => {
    const td = make('td', { class: kind }, ...content(row));
    td.title = td.textContent; // long names are cut off
    return td;
  };
  return make('table', {},
    make('thead', {}, make('tr', {},
      ...columns.map(([heading, kind]) => make('th', { scope: 'col', class: kind }, heading)))),
    make('tbody', {}, ...rows.map((row) => make('tr', {}, ...columns.map((column) => cell(row, column))))));
}
