// npm run playground: builds dist/playground, static files that any web server can serve.
import fs from 'node:fs';
import path from 'node:path';
import { root } from './lib/run.mjs';
import { setupOrExit } from './setup.mjs';

await setupOrExit();
const [from, to] = ['packages/tools/console/page', 'dist/playground'].map((directory) =>
  path.join(root, directory),
);
fs.rmSync(to, { recursive: true, force: true });
for (const name of fs.readdirSync(from).filter((each) => /^(playground|icon)/.test(each)))
  fs.cpSync(path.join(from, name), path.join(to, name.replace('playground.html', 'index.html')));
console.log(`Open ${path.join(to, 'index.html')} in a browser.`);
