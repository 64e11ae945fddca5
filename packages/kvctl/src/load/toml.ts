/**
 * Reads the settings of a TOML file. This parser tells where each value stands, so numbers and dates stay as they
 * are written. Others return 1.1 for 1.10. Pure.
 */
import { TextError } from '@kvd/protocol';
import { type AST, getStaticTOMLValue, ParseError, parseTOML } from 'toml-eslint-parser';
import type { Path, Setting } from './entry.js';

/** @throws TextError when the text is not TOML */
export function* readToml(text: string): Generator<Setting> {
  function* settingsOf(
    node: AST.TOMLTable | AST.TOMLKeyValue | AST.TOMLContentNode,
    path: Path,
  ): Generator<Setting> {
    const { line } = node.loc.start;
    if (node.type === 'TOMLKeyValue')
      yield* settingsOf(node.value, [...path, ...getStaticTOMLValue(node.key)]);
    else if (node.type === 'TOMLValue')
      yield { line, path, text: node.kind === 'string' ? node.value : text.slice(...node.range) };
    else if (node.type === 'TOMLTable')
      for (const pair of node.body) yield* settingsOf(pair, node.resolvedKey);
    else {
      const isList = node.type === 'TOMLArray';
      const children = isList ? node.elements : node.body;
      if (children.length === 0) yield { line, path, text: null };
      for (const [index, child] of children.entries())
        yield* settingsOf(child, isList ? [...path, index] : path);
    }
  }
  try {
    for (const node of parseTOML(text, { tomlVersion: 'latest' }).body[0].body) yield* settingsOf(node, []);
  } catch (error) {
    throw error instanceof ParseError ? new TextError(`not TOML: ${error.message}`, error.lineNumber) : error;
  }
}
