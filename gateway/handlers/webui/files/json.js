// Indents JSON. Tokens are copied as they stand: JSON.parse would round numbers and drop duplicate names.

const maxLength = 1 << 20; // characters; longer texts aren't indented
const maxDepth = 32;

// isJSON reports whether a text is a JSON object or array. A value such as 40 or true is plain text.
function isJSON(text) {
  try {
    return JSON.parse(text) instanceof Object;
  } catch {
    return false;
  }
}

// isCompactJSON reports whether a text is an object or an array on a single line.
export const isCompactJSON = (text) => text.length <= maxLength && !text.trim().includes('\n') && isJSON(text);

// indented returns a JSON document with a line for each member. It returns null for other texts, and beyond the limits.
export function indented(text) {
  if (text.length > maxLength || !isJSON(text)) {
    return null;
  }
  let [depth, deepest] = [0, 0];
  const newline = () => `\n${'  '.repeat(Math.min(depth, maxDepth))}`;
  const result = text.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|[[{]\s*[\]}]|[[\]{},:]|\s+/g, (token) => {
    switch (token) {
      case '{': case '[':
        deepest = Math.max(deepest, ++depth);
        return token + newline();
      case '}': case ']':
        depth--;
        return newline() + token;
      case ',':
        return token + newline();
      case ':':
        return ': ';
      default:
        return token.startsWith('"') ? token : token.replace(/\s/g, '');
    }
  });
  return deepest > maxDepth ? null : result;
}
