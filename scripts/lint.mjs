// npm run lint: checks lint rules, format, layers, and the types of the tests. The build checks the types of the
// sources.
import path from 'node:path';
import { root, run } from './lib/run.mjs';
import { compiler, setupOrExit } from './setup.mjs';

const checks = [
  ['node_modules/.bin/oxlint', '--type-aware', '--quiet'],
  ['node_modules/.bin/biome', 'format', '--colors=off'],
  ['scripts/lint-layers.mjs'],
  [compiler, '-p', 'tsconfig.test.json'],
];

await setupOrExit();
for (const [tool, ...args] of checks) {
  const { exitCode, interrupted } = await run(path.join(root, tool), args);
  if (interrupted) process.exit(exitCode);
  if (exitCode === 0) continue;
  console.error(`lint: ${path.basename(tool)} ${args.join(' ')} failed; see above`);
  process.exitCode = 1;
}
