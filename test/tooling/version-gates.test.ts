/**
 * Checks that source code asks for capabilities by name (common/protocol/src/cluster-version.ts), and does not compare a
 * cluster version with a number or a constant. A cluster version is recognized by its name.
 */
import fs from 'node:fs';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { test } from 'tap';
import { workspacePackages } from '../support/workspace.js';

const packages = fileURLToPath(new URL('../../packages', import.meta.url));

const ARGUMENTS = String.raw`\((?:[^()]|\([^()]*\))*\)`;
const NAME = String.raw`\b(?:\w*[vV]ersion(?:Of\w*|At|Max|\.value)?|level|targetLevel|versions\.current|known)\b`;
const VERSION = String.raw`(?:${NAME}(?:${ARGUMENTS})?(?: \?\? 0\))?|\(\.\.\.versions\))`;
const OPERATOR = String.raw`\s(?:[<>]=?|[=!]==)\s+`;
/** Neither 0, which means that no version is recorded, nor the limits of this release are a gate. */
const CONSTANT = String.raw`\b(?!CLUSTER_VERSION(?:_MIN)?\b)(?:[1-9]\d*|[A-Z][A-Z\d_]+)\b`;
const LOOKUP = String.raw`\bversionOf\('[\w-]+'\)`;
const COMPARISON = new RegExp(
  [
    `${VERSION}${OPERATOR}${CONSTANT}`,
    String.raw`${CONSTANT}${OPERATOR}[\w.]*${VERSION}`,
    `${OPERATOR}${LOOKUP}`,
    `${LOOKUP}${OPERATOR}`,
  ].join('|'),
  'g',
);

const NOT_GATES = [
  // The version of a key.
  'sdk/client/src/ownership/wait-queue.ts: version > 1',
  'store/etcd/src/services/watch-replay.ts: version > 1',
  // The version of an application's state machine, a file format or the wire protocol.
  'sdk/client/src/replicate/options.ts: version < 1',
  'sdk/client/src/replicate/options.ts: version > 1',
  'tools/kvctl/src/cluster/layout.ts: version === 1',
  'log/machine/src/driver/machine-driver.ts: oldestVersion < 1',
  'log/machine/src/driver/machine-driver.ts: version < 1',
  'log/machine/src/driver/machine-driver.ts: version > FIRST_VERSION',
  'log/machine/src/driver/machine-driver.ts: version > FIRST_VERSION',
  'log/machine/src/driver/machine-driver.ts: version > FIRST_VERSION',
  'log/machine/src/driver/migrations.ts: version === FIRST_VERSION',
  'common/protocol/src/requests/log-requests.ts: protocolVersion !== PROTOCOL_VERSION',
  'verify/sim/src/application/hosted-machine.ts: version < 1',
  'log/storage/src/bytes/record-envelope.ts: version !== VERSION',
  // Compares the requirements of two command types.
  "common/store-protocol/src/commands/command-codec.ts: > versionOf('guards')",
];

function comparisonsIn(source: string): string[] {
  const code = source.replace(/^ *(\/\/|\/?\*).*$/gm, '');
  return [...code.matchAll(COMPARISON)].map(([text]) => text.trim());
}

test('source code compares no cluster version with a number or a constant', async (t) => {
  const found = workspacePackages()
    .map(({ folder }) => path.join(folder, 'src'))
    .flatMap((folder) =>
      fs
        .readdirSync(path.join(packages, folder), { recursive: true, encoding: 'utf8' })
        .map((file) => path.join(folder, file)),
    )
    .filter(
      (file) => /\.tsx?$/.test(file) && !/protocol\/src\/(cluster-version|capabilities)\.ts$/.test(file),
    )
    .flatMap((file) =>
      comparisonsIn(fs.readFileSync(path.join(packages, file), 'utf8')).map((text) => `${file}: ${text}`),
    );
  t.strictSame(found.toSorted(), NOT_GATES.toSorted(), "gates use supports(version, 'capability')");
});

test('planted comparisons are found', async (t) => {
  for (const source of [
    'clusterVersion >= 7',
    'replica.status().level < SOME_VERSION',
    'model.clusterVersionAt(slot + 1) === 6',
    '(host?.supportedVersion ?? 0) >= 5',
    '7 <= model.slotClusterVersion',
    "lowest >= versionOf('jobs')",
  ])
    t.equal(comparisonsIn(source).length, 1, source);
});
