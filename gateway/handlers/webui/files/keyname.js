// Checks the name of a new key as the ringkv command does. Both are tested against hashring/base/keyname/testdata/names.json.

// hidesFromProxy reports whether Consul, which decodes a name a second time, then finds a space or two dots.
function hidesFromProxy(name) {
  const again = name.replace(/%([0-9a-f]{2})/gi, (_, hex) => String.fromCharCode(parseInt(hex, 16)));
  return again !== name && !/%(?![0-9a-f]{2})/i.test(name) && / |\.\./.test(again);
}

// A variation selector belongs behind an emoji or an ideograph.
const invisible = /\p{C}|[^\P{Z} ]|[^\P{DI}\p{VS}]|[A-Za-z]\p{VS}/u;
const lookalike = 'so it only looks like the name that clients will ask for';

// checkName returns what is wrong with a name, or null. If refused isn't set, the user may insist. The page refuses
// the names that it couldn't list or open afterwards.
export function checkName(name, hasValue) {
  const refusal = [
    [name === '', 'the name is empty'],
    [/^[a-z][a-z0-9+.-]*:\/\//i.test(name), 'this is a URL. Name a key of this cluster, such as app/db/host'],
    [name.startsWith('/'), 'the key list and Consul\'s clients can\'t reach a key with a leading slash'],
    [name.includes('//'), 'the key list and Consul\'s clients can\'t reach a key with two slashes in a row'],
    [/(^|\/)\.\.?(\/|$)/.test(name), 'browsers and proxies remove a dot segment, "." or "..", from a path'],
    [/\p{Cc}/u.test(name), 'the name has a control character, which no path may have'],
  ].find(([applies]) => applies);
  const warning = [
    [/(^|\/) /.test(name), `the name or a part of it begins with a space, ${lookalike}`],
    [/ (\/|$)/.test(name), `the name or a part of it ends with a space, ${lookalike}`],
    [invisible.test(name), `the name has an invisible character, ${lookalike}`],
    [name !== name.normalize(), `the name has a decomposed letter (it isn't in Unicode's form NFC), ${lookalike}`],
    [hidesFromProxy(name), 'Consul\'s API decodes the percent signs again, and then rejects the name'],
    [name.endsWith('/') && hasValue, 'a name that ends in a slash is a folder, so add the key\'s name'],
  ].find(([applies]) => applies);
  return refusal || warning ? { reason: (refusal ?? warning)[1], refused: Boolean(refusal) } : null;
}
