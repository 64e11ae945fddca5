// Translates locations in the test bundle to locations in the sources. `node --enable-source-maps` would do that too,
// but it loads every source map at startup, which every test file would pay for.
import { existsSync, readFileSync } from 'node:fs';
import { SourceMap } from 'node:module';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { root } from './run.mjs';

/** It begins only at the start of a word. Otherwise a long word in a test's output would take quadratic time. */
const BUNDLE_LOCATION = /(?<![^\s(])([^\s(]*\.setup[\\/]tests-\S+\.mjs):(\d+):(\d+)/g;

/** Returns `text` with each `FILE:LINE:COLUMN` of the bundle replaced by that of the source. */
export function withSourceLocations(text) {
  const maps = new Map();
  return text.replace(BUNDLE_LOCATION, (location, name, line, column) => {
    const file = `${name.startsWith('file:') ? fileURLToPath(name) : path.resolve(root, name)}.map`;
    if (!existsSync(file)) return location;
    if (!maps.has(file)) maps.set(file, new SourceMap(JSON.parse(readFileSync(file, 'utf8'))));
    const { originalSource, originalLine, originalColumn } = maps.get(file).findEntry(line - 1, column - 1);
    if (originalSource === undefined) return location;
    const source = path.relative(root, path.resolve(path.dirname(file), originalSource));
    return `${source}:${originalLine + 1}:${originalColumn + 1}`;
  });
}

/** The line of source code at the location with which `text` ends, or undefined if it has none. */
export function sourceLineAt(text) {
  const [, name, line] = /(\S+):(\d+):\d+$/.exec(withSourceLocations(text)) ?? [];
  const file = path.resolve(root, name ?? '');
  if (name === undefined || !existsSync(file)) return undefined;
  return readFileSync(file, 'utf8').split('\n')[line - 1]?.trim().slice(0, 200);
}
