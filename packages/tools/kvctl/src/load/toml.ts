/**
 * Parses TOML for `kvctl load`, and adds each leaf value with its path to a SettingsFlattener, which makes keys such as
 * `db/port`. The parser library was chosen because it reports the position of each value, so numbers and dates can be
 * stored verbatim; other parsers return 1.1 for 1.10. No I/O.
 */
import { countLineEndings, TextError } from '@kvd/store-protocol';
import { type AST, getStaticTOMLValue, ParseError, parseTOML } from 'toml-eslint-parser';
import { DEPTH_MAX, type Path, type SettingsFlattener, TOO_DEEP } from './settings.js';
import { checkTomlLimits } from './toml-limits.js';

/** Matches a setting whose value is a word or a path without quotes, as INI and dotenv files have them. */
const BARE_WORD = /^\s*[\w.-]+\s*=\s*(?!(?:true|false|inf|nan)\b)[A-Za-z/]/;

/**
 * @param rawText the text with the file's original line endings
 * @throws TextError if the text is not TOML
 */
export function readToml(rawText: string, settings: SettingsFlattener): void {
  // If a lone CR were treated as a line ending, it would alter a string or turn the rest of a comment into a setting.
  const stray = rawText.search(/\r(?!\n)/);
  if (stray >= 0)
    throw new TextError(
      'not TOML: a carriage return without a line feed',
      1 + countLineEndings(rawText.slice(0, stray)),
    );
  const text = rawText.replaceAll('\r\n', '\n');
  checkTomlLimits(text);
  function add(node: AST.TOMLKeyValue | AST.TOMLContentNode, path: Path): void {
    const { line } = node.loc.start;
    if (path.length > DEPTH_MAX) throw new TextError(TOO_DEEP, line);
    if (node.type === 'TOMLKeyValue') add(node.value, [...path, ...getStaticTOMLValue(node.key)]);
    else if (node.type === 'TOMLValue')
      settings.add({ line, path, text: node.kind === 'string' ? node.value : text.slice(...node.range) });
    else {
      const isArray = node.type === 'TOMLArray';
      const children = isArray ? node.elements : node.body;
      if (children.length === 0) settings.add({ line, path, text: null });
      for (const [index, child] of children.entries()) add(child, isArray ? [...path, index] : path);
    }
  }
  const nodes = parse(text);
  for (const [index, node] of nodes.entries()) {
    if (node.type === 'TOMLKeyValue') {
      add(node, []);
      continue;
    }
    const path = node.resolvedKey;
    if (path.length > DEPTH_MAX) throw new TextError(TOO_DEEP, node.loc.start.line);
    for (const pair of node.body) add(pair, path);
    // Report an empty table (text null) so that the user is warned, unless it is only the parent of the next table.
    const next = nodes[index + 1];
    const hasSubtable = next?.type === 'TOMLTable' && path.every((name, at) => next.resolvedKey[at] === name);
    if (node.body.length === 0 && !hasSubtable) settings.add({ line: node.loc.start.line, path, text: null });
  }
}

function parse(text: string): (AST.TOMLKeyValue | AST.TOMLTable)[] {
  try {
    return parseTOML(text, { tomlVersion: 'latest' }).body[0].body;
  } catch (error) {
    if (error instanceof ParseError) {
      const hint = BARE_WORD.test(text.split('\n')[error.lineNumber - 1] ?? '') ? ' (text needs quotes)' : '';
      throw new TextError(`not TOML: ${error.message}${hint}`, error.lineNumber);
    }
    // The parts of a float, each within the limit of checkTomlLimits(), may overflow the stack together.
    throw error instanceof RangeError ? new TextError('a number is too long for the TOML parser') : error;
  }
}
