// npm, pnpm and yarn run this when somebody installs kvd from its git URL. It builds the package in dist/package,
// whose files package.json names. In a checkout, use `npm run setup` instead.
import { existsSync } from 'node:fs';
import path from 'node:path';
import { root } from './lib/run.mjs';

// This directory exists in a checkout during and after setup.
if (!existsSync(path.join(root, '.setup'))) {
  const { setupOrExit } = await import('./setup.mjs');
  await setupOrExit();
  const { stageAll } = await import('./lib/package.mjs');
  await stageAll(path.join(root, 'dist/package'));
}
