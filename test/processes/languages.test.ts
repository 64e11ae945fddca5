/** Runs the example programs of docs/LANGUAGES.md as printed, for each language that is installed. */
import { execFile, spawnSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { promisify } from 'node:util';
import t from 'tap';
import { root, startCluster } from '../support/cluster.js';

const page = readFileSync(path.join(root, 'docs/LANGUAGES.md'), 'utf8');
const cluster = await startCluster({ replicas: 1 });
t.teardown(() => cluster.close());
const kv = await cluster.connect();
await kv.put('greeting', 'hello');
await kv.close();

for (const [language, file, program, ...words] of [
  ['python', 'greeting.py', 'python3'],
  ['go', 'greeting.go', 'go', 'run'],
  ['java', 'Greeting.java', 'java'],
] as const) {
  const isThere = spawnSync('which', [language === 'java' ? 'javac' : program]).status === 0;
  t.test(language, { skip: !isThere && `there is no ${program}` }, async (t) => {
    const [, shown = ''] = new RegExp(`^\`\`\`${language}\\n([^]*?)^\`\`\`$`, 'm').exec(page) ?? [];
    const cwd = t.testdir({});
    writeFileSync(path.join(cwd, file), shown.replace('127.0.0.1:15000', cluster.address(1)));
    const { stdout } = await promisify(execFile)(program, [...words, file], { cwd });
    t.equal(stdout.trim(), 'hello');
  });
}
