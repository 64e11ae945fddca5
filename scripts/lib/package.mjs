// Stages the contents of the published packages from a built checkout.
//
// The workspace packages and small dependencies are bundled into a few files. Dependencies with native code, and those
// whose classes are exposed to applications, stay external.
import fs from 'node:fs';
import { createRequire } from 'node:module';
import path from 'node:path';
import { build } from 'esbuild';
import { rollup } from 'rollup';
import { dts } from 'rollup-plugin-dts';
import { builtinModulesPlugin, LOCATION_BANNER, tracingFooter } from './application-bundlers.mjs';
import { pageDirectory } from './bundle-console.mjs';
import { bundlePrograms, jsoncParserPlugin, originalPathsPlugin } from './bundle-programs.mjs';
import { stripInternalMembers } from './internal-members.mjs';
import { root } from './run.mjs';
import { writeVersion } from './version.mjs';
import { packageFolders } from './workspace.mjs';

const DEPENDENCIES = ['abstract-level', 'classic-level'];
/** Only kvd/otel imports it, and must get the application's own copy. */
const OPTIONAL_PEERS = ['@opentelemetry/api'];
/** Every file that is started as a program or a thread. */
const PROGRAMS = {
  kvd: 'packages/store/daemon/dist/main.js',
  kvctl: 'packages/tools/kvctl/dist/main.js',
  'kvd-embedded': 'packages/store/daemon/dist/embed/main.js',
  'kvd-manual-clock': 'packages/store/daemon/dist/manual-clock/main.js',
  health: 'packages/store/daemon/dist/health.js',
  'verify-log-main': 'packages/log/directory/dist/verify/verify-log-main.js',
  'verify-main': 'packages/store/data-directory/dist/verify/verify-main.js',
  'inspect-main': 'packages/store/recovery/dist/recover/inspect-main.js',
  'password-thread': 'packages/store/daemon/dist/auth/password-thread.js',
  'end-orphans': 'packages/tools/kvctl/dist/program/end-orphans.js',
  'metronome-thread': 'packages/verify/load-generator/dist/load/metronome-thread.js',
  'lock-holder': 'packages/verify/drills/dist/subprocess/lock-holder.js',
  'shifted-clock': 'packages/verify/drills/dist/subprocess/shifted-clock.js',
};
/** Packages that `lib/core.cjs` contains for all entry points, so that each class exists only once. */
const CORE = ['client', 'store-protocol', 'socket'];
/** Packages that do not load the client. Their KvdError is a copy, which `instanceof` recognizes. */
const STANDALONE = ['log-library', 'sim/simulate'];

const EXAMPLES = 'packages/sdk/client/examples';

const { version, license, engines } = readJson('package.json');

/** The commands kvd and kvctl, the client, and the modules kvd/level, kvd/log, kvd/log/test, kvd/otel, kvd/replica and kvd/test. */
export async function stageAll(home) {
  fs.rmSync(home, { recursive: true, force: true });
  fs.mkdirSync(path.join(home, 'bin/dist'), { recursive: true });
  await bundlePrograms({ programs: PROGRAMS, home, external: DEPENDENCIES });
  assertProgramsBundled(path.join(home, 'bin/dist'));
  writeVersion(home);
  for (const name of ['kvd', 'kvctl', 'kvd-embedded', 'kvd-manual-clock'])
    write(home, `bin/${name}`, launcher(name), 0o755);
  copy(home, 'bin/memory.cjs', 'data/sample.jsonl', 'LICENSE');
  fs.cpSync(pageDirectory, path.join(home, path.relative(root, pageDirectory)), { recursive: true });
  fs.cpSync(path.join(root, 'docs'), path.join(home, 'docs'), {
    recursive: true,
    filter: (file) => file !== path.join(root, 'docs/site'),
  });
  for (const file of fs.readdirSync(path.join(root, EXAMPLES)).map((name) => `${EXAMPLES}/${name}`))
    write(home, file, read(file).replaceAll('@kvd/client', 'kvd').replaceAll('@kvd/embed', 'kvd/replica'));
  write(home, 'README.md', read('scripts/lib/package-readme.md'));
  await library(home, {
    index: 'client',
    level: 'level',
    log: 'log-library',
    'log-test': 'sim/simulate',
    otel: 'otel',
    replica: 'embed',
    test: 'test',
  });
  const manifest = {
    name: 'kvd',
    description:
      'A Multi-Paxos replicated log, and a key-value store built on it: replicas, command line, client',
    bin: { kvd: 'bin/kvd', kvctl: 'bin/kvctl' },
    exports: {
      ...entry('.', 'index'),
      ...entry('./level', 'level'),
      ...entry('./log', 'log'),
      ...entry('./log/test', 'log-test'),
      ...entry('./otel', 'otel'),
      ...entry('./replica', 'replica'),
      ...entry('./test', 'test'),
    },
    // For compilers that do not read `exports`.
    types: 'lib/index.d.cts',
    typesVersions: {
      '*': {
        level: ['lib/level.d.cts'],
        log: ['lib/log.d.cts'],
        'log/test': ['lib/log-test.d.cts'],
        otel: ['lib/otel.d.cts'],
        replica: ['lib/replica.d.cts'],
        test: ['lib/test.d.cts'],
      },
    },
    dependencies: versionsOf(DEPENDENCIES),
    peerDependencies: versionsOf(OPTIONAL_PEERS),
    peerDependenciesMeta: Object.fromEntries(OPTIONAL_PEERS.map((name) => [name, { optional: true }])),
  };
  write(home, 'package.json', json({ version, license, engines, ...manifest }));
}

/** Programs that a bundle starts must be in PROGRAMS. @throws Error when one is not */
function assertProgramsBundled(directory) {
  for (const file of fs.readdirSync(directory))
    for (const [, location] of fs
      .readFileSync(path.join(directory, file), 'utf8')
      .matchAll(/urlRelativeToBundle\("(.*?)"\)/g))
      if (
        location.endsWith('js') &&
        !location.includes('node_modules') &&
        !fs.existsSync(path.join(directory, location))
      )
        throw new Error(`${file} starts ${location}, which is not in the package: add it to PROGRAMS`);
}

/** @kvd/client alone. */
export async function stageClient(home) {
  copy(home, 'LICENSE');
  const page = read('docs/guide/KEYS.md')
    // Comments are instructions for the test that runs the page.
    .replace(/^<!--[^]*?-->\n/gm, '')
    // Links lead to pages that are not in this package.
    .replace(/\[([^\]]+)\]\((?!#)[^)]+\)/g, '$1');
  write(home, 'README.md', page.replaceAll("from 'kvd'", "from '@kvd/client'"));
  await library(home, { index: 'client' });
  const manifest = {
    name: '@kvd/client',
    description: 'The client of kvd, a replicated key-value store',
    exports: entry('.', 'index'),
    types: 'lib/index.d.cts',
  };
  write(home, 'package.json', json({ version, license, engines, ...manifest }));
}

/** Bundles the workspace packages as CommonJS, each with an ES module wrapper that exports the same objects. */
async function library(home, entries) {
  const lib = path.join(home, 'lib');
  await bundleCommonJs(
    CORE.map((name) => `export * as '${name}' from '@kvd/${name}';`).join('\n'),
    lib,
    'core',
    [],
  );
  for (const [name, source] of Object.entries(entries)) {
    if (CORE.includes(source))
      write(lib, `${name}.cjs`, `module.exports = require('./core.cjs')['${source}'];\n`);
    else
      await bundleCommonJs(
        `export * from '@kvd/${source}';`,
        lib,
        name,
        STANDALONE.includes(source) ? [] : [sharedCorePlugin],
      );
  }
  write(lib, 'package.json', json({ type: 'commonjs' }));
  for (const [name, source] of Object.entries(entries)) {
    const names = Object.keys(await import(compiledFile(source, 'js'))).sort();
    write(
      lib,
      `${name}.mjs`,
      `import all from './${name}.cjs';\n\nexport const { ${names.join(', ')} } = all;\n`,
    );
  }
  await declarations(lib, entries);
}

/** An esbuild plugin that resolves the packages in CORE to the adjacent core.cjs. */
const sharedCorePlugin = {
  name: 'shared-core',
  setup({ onResolve, onLoad }) {
    onResolve({ filter: new RegExp(`^@kvd/(${CORE.join('|')})$`) }, ({ path: name }) => ({
      path: name,
      namespace: 'core',
    }));
    onResolve({ filter: /^\.\/core\.cjs$/ }, ({ path: name }) => ({ path: name, external: true }));
    onLoad({ filter: /.*/, namespace: 'core' }, ({ path: name }) => ({
      contents: `module.exports = require('./core.cjs')['${name.slice('@kvd/'.length)}'];`,
    }));
  },
};

async function bundleCommonJs(contents, lib, name, plugins) {
  await build({
    stdin: { contents, resolveDir: root },
    absWorkingDir: root,
    outfile: path.join(lib, `${name}.cjs`),
    bundle: true,
    format: 'cjs',
    platform: 'node',
    target: 'node26',
    external: [...DEPENDENCIES, ...OPTIONAL_PEERS, 'bufferutil', 'utf-8-validate'],
    plugins: [
      ...plugins,
      builtinModulesPlugin,
      jsoncParserPlugin,
      originalPathsPlugin({ programs: PROGRAMS, outdir: path.join(root, 'lib') }),
    ],
    banner: { js: LOCATION_BANNER },
    footer: { js: tracingFooter(name) },
    logLevel: 'warning',
  });
}

/** Bundles the type declarations, once for import and once for require. */
async function declarations(lib, entries) {
  const input = Object.fromEntries(
    Object.entries(entries).map(([name, source]) => [name, compiledFile(source, 'd.ts')]),
  );
  const external = (id) => id.startsWith('node:') || [...DEPENDENCIES, ...OPTIONAL_PEERS, 'ws'].includes(id);
  const bundle = await rollup({
    input,
    external,
    treeshake: { moduleSideEffects: 'no-external' },
    plugins: [workspaceTypesPlugin, { name: 'public-types', transform: stripInternalMembers }, dts()],
  });
  for (const [types, code] of [
    ['d.mts', 'mjs'],
    ['d.cts', 'cjs'],
  ]) {
    const { output } = await bundle.generate({
      entryFileNames: '[name].js',
      chunkFileNames: 'shared.js',
      // A single shared chunk, because the types have circular references.
      manualChunks: (id) => (Object.values(input).includes(id) ? undefined : 'shared'),
    });
    for (const { fileName, code: text } of output)
      write(lib, fileName.replace(/js$/, types), text.replace(/(from '\.\/[\w-]+)\.js'/g, `$1.${code}'`));
  }
  await bundle.close();
}

/** A Rollup plugin that resolves the declarations of the workspace packages, which are not in node_modules. */
const workspaceTypesPlugin = {
  name: 'workspace-types',
  resolveId: (id) => (id.startsWith('@kvd/') ? compiledFile(id.slice('@kvd/'.length), 'd.ts') : null),
};

/** `source` is the name of a workspace package without its scope, or one of its entry points, such as `sim/simulate`. */
function compiledFile(source, extension) {
  const [name, file = 'index'] = source.split('/');
  const folder = packageFolders().find((each) => readJson(`${each}/package.json`).name === `@kvd/${name}`);
  return path.join(root, folder, `dist/${file}.${extension}`);
}

function entry(name, file) {
  const condition = (types, code) => ({ types: `./lib/${file}.${types}`, default: `./lib/${file}.${code}` });
  return { [name]: { import: condition('d.mts', 'mjs'), require: condition('d.cts', 'cjs') } };
}

/** The version ranges that the workspace requires, directly or through `level`. */
function versionsOf(names) {
  const manifests = packageFolders().map((folder) => `${folder}/package.json`);
  const ranges = [...manifests, 'packages/log/storage/node_modules/level/package.json'].map(
    (file) => readJson(file).dependencies ?? {},
  );
  return Object.fromEntries(names.map((name) => [name, ranges.find((each) => each[name])?.[name]]));
}

/** Makes a launcher like bin/kvd. It sets the size of the thread pool before Node.js starts it. */
function launcher(name) {
  return `#!/usr/bin/env node
${name === 'kvd' ? "require('./memory.cjs')();\n" : ''}process.env.UV_THREADPOOL_SIZE ||= '16';
void import('./dist/${name}.mjs');
`;
}

function copy(home, ...files) {
  for (const file of files) {
    fs.mkdirSync(path.dirname(path.join(home, file)), { recursive: true });
    fs.copyFileSync(path.join(root, file), path.join(home, file));
  }
}

function write(home, file, text, mode = 0o644) {
  fs.mkdirSync(path.dirname(path.join(home, file)), { recursive: true });
  fs.writeFileSync(path.join(home, file), text, { mode });
}

function json(value) {
  return `${JSON.stringify(value, null, 2)}\n`;
}

function read(file) {
  return fs.readFileSync(path.join(root, file), 'utf8');
}

function readJson(file) {
  return createRequire(import.meta.url)(path.join(root, file));
}
