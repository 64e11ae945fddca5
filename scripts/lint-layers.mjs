#!/usr/bin/env node
// Refuses an import cycle between the folders of a package in packages/log, types included. The arguments, if any, are the
// source directories to check instead.
//
// A folder also depends on what it reaches through the files at the top level, or a cycle could hide behind one of them.
import { readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { root } from './lib/run.mjs';

const LOG = path.join(root, 'packages/log');
/** The top level of this package declares its ports and its components' context, and so names a type of every folder. */
const SHARES_TYPES = path.join(LOG, 'core/src');

const given = process.argv.slice(2);
for (const source of given.length > 0 ? given : readdirSync(LOG).map((name) => path.join(LOG, name, 'src'))) {
  const cycle = cycleIn(importsIn(source), source !== SHARES_TYPES);
  if (cycle === null) continue;
  console.error(`${path.relative(root, source)} has a cycle between its folders:\n  ${cycle.join('\n  ')}`);
  process.exitCode = 1;
}

/** Lists the imports between the parts of a package. A part is a folder, or a file at the top level. */
function importsIn(source) {
  const files = readdirSync(source, { recursive: true, encoding: 'utf8' }).filter((file) =>
    file.endsWith('.ts'),
  );
  return files.flatMap((file) =>
    [...readFileSync(path.join(source, file), 'utf8').matchAll(/(?:from |import ?\(?)'(\.[^']+)\.js'/g)]
      .map(([, specifier]) => path.join(path.dirname(file), `${specifier}.ts`))
      .map((imported) => ({ from: partOf(file), to: partOf(imported), text: `${file} imports ${imported}` }))
      .filter(({ from, to }) => from !== to),
  );
}

/** The imports that lead from one folder to another and back, or null. */
function cycleIn(imports, followsTopLevel) {
  const followed = imports.filter(({ to }) => followsTopLevel || isFolder(to));
  const waysFrom = (start) => {
    const ways = new Map([[start, []]]);
    for (const [part, way] of ways)
      for (const { from, to, text } of followed)
        if (from === part && !ways.has(to)) ways.set(to, [...way, text]);
    return ways;
  };
  for (const folder of new Set(followed.map(({ from }) => from).filter(isFolder)))
    for (const [other, way] of waysFrom(folder)) {
      const back = other !== folder && isFolder(other) ? waysFrom(other).get(folder) : undefined;
      if (back !== undefined) return [...way, ...back];
    }
  return null;
}

function partOf(file) {
  return file.split(path.sep)[0];
}

function isFolder(part) {
  return !part.endsWith('.ts');
}
