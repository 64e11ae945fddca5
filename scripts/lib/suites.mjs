// Which test files `npm test` runs, and which wait for `npm run test:all`.
import fs from 'node:fs';
import path from 'node:path';
import { root } from './run.mjs';

/** Files and folders that take long, and what they do. */
export const LONG = {
  'test/sim': 'the simulator: up to 200 fresh seeds, scenarios, planted bugs',
  'test/cluster': 'all drills, and what must be done in time',
  'test/processes':
    'crashes, disks, backups, upgrades, members, kvctl, and the pages of the manual, on real processes',
  'test/replication/leaders.test.ts': 'the work of a leader when another one takes over',
  'packages/embed/test/replica.test.ts': 'replicas inside programs that are killed',
  'packages/kvctl/test/archive.test.ts': 'an archive that is killed under load',
  'packages/etcd/test/clients.test.ts': "programs on etcd's clients, while leaders are killed",
  'packages/checker/test/transactions.test.ts': 'histories of transactions, drawn at random',
  'packages/kvctl/test/options.test.ts': 'every option of every command',
  'packages/data-directory/test': 'damaged directories and failing disks',
  'packages/storage/test/leveldb': "what LevelDB's tables hold after months",
  'packages/recovery/test/recover': 'recovery from disks of which each has lost something else',
};

/** Of the folders above. With them each promise is tried once on real processes. */
const SHORT = [
  'test/client/clients-through-faults.test.ts',
  'test/keys/large-requests.test.ts',
  'test/durability/promises.test.ts',
  'packages/data-directory/test/memory-disk.test.ts',
  'packages/recovery/test/recover/log-analysis.test.ts',
];

/** All test files, from the root, with slashes. */
export function testFiles() {
  const folders = [
    'test',
    ...fs.readdirSync(path.join(root, 'packages')).map((name) => `packages/${name}/test`),
  ];
  return folders
    .filter((folder) => fs.existsSync(path.join(root, folder)))
    .flatMap((folder) =>
      fs
        .readdirSync(path.join(root, folder), { recursive: true })
        .map((name) => `${folder}/${name.replaceAll(path.sep, '/')}`),
    )
    .filter((file) => file.endsWith('.test.ts'))
    .sort();
}

export function isLong(file) {
  return !SHORT.includes(file) && Object.keys(LONG).some((name) => isIn(file, name));
}

/** Is it the file `name`, or in the folder `name`? */
export function isIn(file, name) {
  return file === name || name === '' || file.startsWith(`${name}/`);
}
