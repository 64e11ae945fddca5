// Makes a clone ready to run: installs dependencies with pnpm, then builds each package's dist and bin/dist. If
// both are up to date it prints nothing and takes a fraction of a second. All output goes to stderr; stdout
// is left to the caller.
import { createHash } from 'node:crypto';
import fs from 'node:fs';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import { withLock } from './lib/lock.mjs';
import { root, run } from './lib/run.mjs';
import { packageFolders, subfoldersOf } from './lib/workspace.mjs';

const stampFile = path.join(root, '.setup/stamp.json');
const bundler = 'scripts/bundle.mjs';
/** The native compiler takes a sixth of the processor time. `typescript` is installed only for its API. */
export const compiler = 'node_modules/typescript-native/bin/tsc';
const installFiles = ['package.json', 'pnpm-lock.yaml', 'pnpm-workspace.yaml'];
const buildFiles = [
  bundler,
  'scripts/lib/bundle-programs.mjs',
  'scripts/lib/bundle-console.mjs',
  'scripts/lib/version.mjs',
  'tsconfig.base.json',
  'tsconfig.json',
];
/** Everything that an installation and a build depend on. If none of it has changed, both are up to date. */
export const inputs = [...installFiles, ...buildFiles, 'packages', 'bin', '.setup'];
/** What an installation and a build create in a package. */
const GENERATED_FOLDERS = ['dist', 'node_modules', 'page'];
const toStderr = { stdio: ['ignore', 2, 2] };

export class SetupError extends Error {
  constructor(message, exitCode = 1) {
    super(message);
    this.exitCode = exitCode;
  }
}

/** Installs and builds what is missing or out of date. @throws SetupError if that fails */
export async function setup() {
  if (process.platform === 'win32')
    throw new SetupError(
      'kvd cannot be built on Windows. Run `npm run pack` in WSL 2 or Docker, and install the resulting file (docs/reference/PLATFORMS.md)',
    );
  if (isInstalled() && isBuilt()) return;
  await withLock(
    path.join(root, '.setup/lock'),
    async () => {
      if (!isInstalled()) await install();
      if (!isBuilt()) await build();
    },
    () => log('waiting for another setup to finish'),
  );
}

/** As setup(). On failure, it prints the reason and exits. */
export async function setupOrExit() {
  try {
    await setup();
  } catch (error) {
    if (!(error instanceof SetupError)) throw error;
    log(error.message);
    process.exit(error.exitCode);
  }
}

async function install() {
  log('installing dependencies');
  removeLeftovers();
  const inputs = installInputs();
  writeStamp({});
  await runOrThrow('npx', [
    '--yes',
    'pnpm@12',
    'install',
    '--frozen-lockfile',
    '--config.confirmModulesPurge=false',
  ]);
  writeStamp({ install: inputs });
}

async function build() {
  log('building');
  const inputs = buildInputs();
  removeOrphans();
  const tsc = [path.join(root, compiler), '-b'];
  await runOrThrow(process.execPath, tsc);
  // tsc trusts its build info, and restores removed outputs only with --force.
  if (missingOutputs().length > 0) await runOrThrow(process.execPath, [...tsc, '--force']);
  await runOrThrow(process.execPath, [path.join(root, bundler)]);
  writeStamp({ ...readStamp(), build: inputs, outputs: outputFingerprint() });
}

async function runOrThrow(command, args) {
  const { exitCode, interrupted } = await run(command, args, toStderr);
  if (exitCode === 0 && !interrupted) return;
  throw new SetupError(
    `${path.basename(command)} ${args.join(' ')} failed with exit code ${exitCode}`,
    exitCode || 1,
  );
}

function isInstalled() {
  return (
    fs.existsSync(path.join(root, 'node_modules/.modules.yaml')) && readStamp().install === installInputs()
  );
}

function isBuilt() {
  const stamp = readStamp();
  return (
    stamp.outputs === outputFingerprint() && missingOutputs().length === 0 && stamp.build === buildInputs()
  );
}

function installInputs() {
  const files = [...installFiles, ...packageFolders().map((p) => `${p}/package.json`)];
  return hashOf(
    files.filter((file) => fs.existsSync(path.join(root, file))),
    `${process.platform} ${process.arch}`,
  );
}

function buildInputs() {
  // package.json is included because it decides what an import of the package resolves to.
  return hashOf(
    [
      ...buildFiles,
      ...filesUnder('packages/tools/console/src/page'),
      ...filesUnder('packages/tools/playground/src/page'),
      'packages/tools/console/src/learn/lessons.json',
      ...packageFolders().map((p) => `${p}/tsconfig.json`),
      ...packageFolders().map((p) => `${p}/package.json`),
      ...sources(),
    ],
    readStamp().install,
  );
}

/** Times and sizes of tsc's build info and of the bundles. They change if a build is run outside this script. */
function outputFingerprint() {
  return [
    ...packageFolders().map((p) => `${p}/dist/.tsbuildinfo`),
    'bin/dist/kvd.mjs',
    'bin/dist/kvctl.mjs',
    'bin/dist/version',
    'packages/tools/console/page/index.html',
  ]
    .map((file) => fs.statSync(path.join(root, file), { throwIfNoEntry: false }))
    .map((stat) => (stat ? `${stat.mtimeMs}:${stat.size}` : 'none'))
    .join(' ');
}

function missingOutputs() {
  return sources()
    .filter((file) => !file.endsWith('.d.ts'))
    .map((file) => file.replace('/src/', '/dist/').replace(/tsx?$/, 'js'))
    .filter((file) => !fs.existsSync(path.join(root, file)));
}

/** Removes outputs whose source file no longer exists. */
function removeOrphans() {
  const expected = new Set(sources().map((file) => file.replace('/src/', '/dist/').replace(/\.tsx?$/, '')));
  for (const file of packageFolders().flatMap((p) => filesUnder(`${p}/dist`))) {
    const stem = file.replace(/\.(js|d\.ts)(\.map)?$/, '');
    if (stem !== file && !expected.has(stem)) fs.rmSync(path.join(root, file));
  }
}

/** Git leaves the ignored directories of a package that was moved or removed, and imports may still resolve to them. */
function removeLeftovers() {
  const packages = packageFolders();
  for (const group of subfoldersOf('packages')) {
    const others = subfoldersOf(group).filter((folder) => !packages.includes(folder));
    for (const folder of [...others, group]) {
      if (GENERATED_FOLDERS.includes(path.basename(folder)) || hasOnlyGeneratedFolders(folder))
        fs.rmSync(path.join(root, folder), { recursive: true });
    }
  }
}

function hasOnlyGeneratedFolders(folder) {
  return fs.readdirSync(path.join(root, folder)).every((name) => GENERATED_FOLDERS.includes(name));
}

function sources() {
  return packageFolders()
    .flatMap((p) => filesUnder(`${p}/src`))
    .filter((file) => /\.tsx?$/.test(file));
}

function filesUnder(directory) {
  const absolute = path.join(root, directory);
  if (!fs.existsSync(absolute)) return [];
  return fs
    .readdirSync(absolute, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map((entry) => path.relative(root, path.join(entry.parentPath ?? entry.path, entry.name)))
    .sort();
}

function hashOf(files, extra) {
  const hash = createHash('sha256').update(String(extra));
  for (const file of files) hash.update(`\0${file}\0`).update(fs.readFileSync(path.join(root, file)));
  return hash.digest('hex');
}

function readStamp() {
  try {
    return JSON.parse(fs.readFileSync(stampFile, 'utf8'));
  } catch {
    return {};
  }
}

function writeStamp(stamp) {
  fs.mkdirSync(path.dirname(stampFile), { recursive: true });
  fs.writeFileSync(`${stampFile}.new`, JSON.stringify(stamp));
  fs.renameSync(`${stampFile}.new`, stampFile);
}

function log(text) {
  process.stderr.write(`setup: ${text}\n`);
}

if (import.meta.url === pathToFileURL(fs.realpathSync(process.argv[1])).href) await setupOrExit();
