// node scripts/lessons.mjs: runs the lessons in the simulator, and writes the recordings that the console shows.
// packages/verify/sim/test/lessons.test.ts fails if that file is out of date.
import fs from 'node:fs';
import path from 'node:path';
import { root, run } from './lib/run.mjs';
import { setupOrExit } from './setup.mjs';

const file = 'packages/tools/console/src/learn/lessons.json';

await setupOrExit();
const { LESSONS, narrateLesson } = await import('../packages/verify/sim/dist/lessons/index.js');
const recordings = [];
for (const lesson of LESSONS) recordings.push(await narrateLesson(lesson));
fs.writeFileSync(path.join(root, file), JSON.stringify(recordings));
const { exitCode } = await run(path.join(root, 'node_modules/.bin/biome'), ['format', '--write', file]);
process.exitCode = exitCode;
