// Numbers and colours the lines of a value, for reading and in the editor. The colours need no parser: they mark the
// name of a setting and a comment line, which look alike in JSON, YAML, TOML, HCL and properties.
import { linesOf } from './diff.js';
import { changed, make, visible } from './dom.js';
import { handleIndentation } from './indent.js';
import { lineHeight } from './place.js';

const maxLines = 3000; // a longer text is read without numbers and colours
const maxColouredLength = 64 << 10; // characters; a longer text is edited without colours
const typingPause = 400; // ms before the syntax is checked

// coloured returns the nodes of a line. nodesOf turns each of its parts into nodes.
function coloured(line, nodesOf) {
  if (/^\s*(#|\/\/|;)/.test(line)) {
    return [make('span', { class: 'comment' }, ...nodesOf(line))];
  }
  const [name] = line.match(/^\s*(- )?("[^"]*"(?= *[:=])|[\w.-]+(?=:\s|:$| *=[^=]))/) ?? [];
  return name ? [make('span', { class: 'setting' }, ...nodesOf(name)), ...nodesOf(line.slice(name.length))]
    : nodesOf(line);
}

// numberedLines returns the nodes of a text for a <pre>.
export function numberedLines(text) {
  const lines = linesOf(text);
  return lines.length < 2 || lines.length > maxLines ? visible(text) : Array.from({ length: lines.length },
    (_, i) => make('span', { 'data-line': i + 1 }, ...coloured(lines.at(i), visible)));
}

// editorKeys returns the hint for the row of actions below an editor.
export const editorKeys = () => make('span', { id: 'editor-keys', class: 'keys' },
  make('kbd', {}, 'Tab'), ' indents at the start of a line, ', make('kbd', {}, 'Esc'), make('kbd', {}, 'Tab'), ' leaves');

// editorFor returns a frame around a textarea, with line numbers and colours. These are drawn behind the textarea, and
// only for the lines in view. check returns the verdict of checkSyntax on the present text.
export function editorFor(area, check) {
  const [numbers, colours] = ['numbers', 'colours'].map((name) => make('div', { class: name, 'aria-hidden': 'true' }));
  const mistake = make('p', { id: 'mistake', class: 'mistake', role: 'status' });
  const frame = make('div', { class: 'editor' }, numbers, make('div', { class: 'sheet' }, colours, area), mistake);
  let lines, faultyLine, timer;
  area.wrap = 'off';
  area.setAttribute('aria-describedby', 'mistake editor-keys');

  function draw() {
    const height = lineHeight(area);
    const first = Math.max(Math.floor(area.scrollTop / height) - 1, 0);
    const length = Math.min(Math.ceil(area.clientHeight / height) + 2, lines.length - first);
    const inView = Array.from({ length }, (_, i) => first + i);
    numbers.replaceChildren(...inView.map((i) => make('div', { class: i + 1 === faultyLine && 'faulty' }, i + 1)));
    colours.replaceChildren(...(colours.hidden ? [] : inView.flatMap((i) => coloured(lines.at(i), (text) => [text]))));
    frame.style.setProperty('--top', `${first * height - area.scrollTop}px`);
    frame.style.setProperty('--left', `${-area.scrollLeft}px`);
  }
  function update() {
    lines = linesOf(`${area.value}\n`);
    colours.hidden = area.value.length > maxColouredLength;
    frame.style.setProperty('--digits', String(Math.max(lines.length, 10)).length);
    draw();
  }
  async function markMistake() {
    const checked = area.value;
    const { broken, format, line, reason } = await check();
    if (area.value === checked) {
      const text = broken ? `Not valid ${format}, at line ${line}: ${reason}` : '';
      if (changed(mistake, text)) {
        mistake.replaceChildren(...visible(text));
      }
      area.ariaInvalid = broken ? 'true' : null;
      faultyLine = line;
      draw();
    }
  }
  area.addEventListener('input', () => {
    update();
    clearTimeout(timer);
    timer = setTimeout(markMistake, typingPause);
  });
  handleIndentation(area);
  area.addEventListener('scroll', draw);
  new ResizeObserver(draw).observe(area);
  update();
  return frame;
}
