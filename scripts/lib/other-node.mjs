// Installs another version of Node.js from the npm registry into .setup/, for tests that run on more than one
// version.
import fs from 'node:fs';
import path from 'node:path';
import { root, run } from './run.mjs';

const ATTEMPTS = 3;

/** The major version of Node.js in the Docker image. */
export function shippedNodeVersion() {
  return /^FROM node:(\d+)/m.exec(fs.readFileSync(path.join(root, 'Dockerfile'), 'utf8'))[1];
}

/** Path of `node` in the newest release of a major version. @throws Error if it cannot be installed */
export async function otherNode(major) {
  // The package `node` has the same binary, but needs an install script, which npm may refuse to run.
  const name = `node-${process.platform}-${process.arch}`;
  const folder = path.join(root, `.setup/node-${major}`);
  const program = path.join(folder, 'node_modules', name, 'bin/node');
  for (let attempt = 1; !fs.existsSync(program); attempt++) {
    if (attempt > ATTEMPTS) throw new Error(`npm did not install ${name}@${major}`);
    fs.mkdirSync(folder, { recursive: true });
    const args = ['install', '--no-save', '--no-audit', '--no-fund', '--prefix', folder, `${name}@${major}`];
    await run('npm', args, { stdio: ['ignore', 2, 2] });
  }
  return program;
}
