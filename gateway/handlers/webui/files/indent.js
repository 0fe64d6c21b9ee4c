// Keeps and changes the indentation in a textarea. Enter repeats that of its line. Tab and Shift+Tab change it if the
// caret is in it, or if lines are selected. Elsewhere, and after Escape, they move the focus as usual.

// insert replaces the selection. Only execCommand leaves the browser's undo intact.
const insert = (text) => document.execCommand(text === '' ? 'delete' : 'insertText', false, text);

export function handleIndentation(area) {
  let isLeaving = false;
  area.addEventListener('pointerup', () => { isLeaving = false; });
  // A user who arrives by Tab has to get past the editor without changing its text.
  area.addEventListener('focus', (event) => { isLeaving = event.relatedTarget !== null; });
  area.addEventListener('keydown', (event) => {
    if (event.ctrlKey || event.metaKey || event.altKey || event.isComposing || event.key === 'Shift') {
      return;
    }
    const { value, selectionStart: from, selectionEnd: to } = area;
    const lineStart = value.slice(0, from).lastIndexOf('\n') + 1;
    const [indentation] = value.slice(lineStart, from).match(/^[ \t]*/);
    const isInIndentation = lineStart + indentation.length === from && value.includes('\n');
    const hasLinesSelected = value.slice(from, to).includes('\n');
    if (event.key === 'Enter' && indentation !== '') {
      event.preventDefault();
      insert(`\n${indentation}`);
    } else if (event.key === 'Tab' && !isLeaving && (isInIndentation || hasLinesSelected)) {
      event.preventDefault();
      shiftLines(area, lineStart, event.shiftKey);
    }
    isLeaving = event.key === 'Escape';
  });
}

// shiftLines moves the lines of the selection by one level, which is what the text's first indented line has.
function shiftLines(area, start, toTheLeft) {
  const { value, selectionStart: from, selectionEnd: to } = area;
  const level = value.match(/^(\t| {2,4})(?=\S)/m)?.[0] ?? '  ';
  const end = `${value}\n`.indexOf('\n', Math.max(from, to - 1));
  const lines = value.slice(start, end);
  const firstLevel = new RegExp(`^(\t| {1,${level.length}})`);
  const shifted = lines.split('\n').map((line) => (toTheLeft ? line.replace(firstLevel, '') : level + line)).join('\n');
  if (shifted === lines) {
    return;
  }
  area.setSelectionRange(start, end);
  insert(shifted);
  const caret = Math.max(start, to + shifted.length - lines.length);
  area.setSelectionRange(from === to ? caret : start, caret);
}
