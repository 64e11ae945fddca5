// node scripts/lessons.mjs: plays the lessons on the simulator, and writes what the console shows of them.
// packages/sim/test/lessons.test.ts fails while the console has something else.
import fs from 'node:fs';
import path from 'node:path';
import { root, run } from './lib/run.mjs';
import { setupOrExit } from './setup.mjs';

const file = 'packages/console/src/learn/lessons.json';

await setupOrExit();
const { LESSONS, narrateLesson } = await import('../packages/sim/dist/lessons/index.js');
const told = [];
for (const lesson of LESSONS) told.push(await narrateLesson(lesson));
fs.writeFileSync(path.join(root, file), JSON.stringify(told));
const { exitCode } = await run(path.join(root, 'node_modules/.bin/biome'), ['format', '--write', file]);
process.exitCode = exitCode;
