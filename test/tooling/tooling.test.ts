/**
 * Checks the structure of the packages: which group may import which (packages/README.md), that each declares
 * what it imports, that there are no import cycles, and that the core and its driver use no clock, timer, randomness or
 * promise.
 */
import { spawnSync } from 'node:child_process';
import fs from 'node:fs';
import { createRequire } from 'node:module';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { test } from 'tap';
import type TypeScript from 'typescript';
import { compilePlant, PLANTS_DIRECTORY } from '../support/plant.js';
import { type WorkspacePackage, workspacePackages } from '../support/workspace.js';

// An import would first scan the whole compiler for its exports, which takes longer than loading it.
const ts = createRequire(import.meta.url)('typescript') as typeof TypeScript;

const root = fileURLToPath(new URL('../..', import.meta.url));

const PACKAGES = workspacePackages();

/** What the packages of a group may import besides each other: whole groups, or single packages. */
const GROUP_IMPORTS: Record<string, readonly string[]> = {
  common: [],
  log: ['common/protocol', 'common/socket', 'common/processes'],
  sdk: ['common'],
  store: ['common', 'log', 'sdk/client'],
  verify: ['common', 'log', 'sdk', 'store'],
  tools: ['common', 'log', 'sdk', 'store', 'verify'],
};

/** Packages that may import less than their group may. */
const PACKAGE_IMPORTS: Record<string, readonly string[]> = {
  'common/protocol': [],
  'common/socket': ['common/protocol'],
  'log/paxos': [],
  // The simulator replaces the disk and the network, which these reach only through ports.
  'log/core': ['common/protocol', 'log/paxos'],
  'log/machine': ['common/protocol', 'log/paxos', 'log/core', 'log/storage'],
  'store/service': ['common/protocol', 'common/store-protocol', 'log/paxos', 'log/core'],
  'store/state': [
    'common/protocol',
    'common/store-protocol',
    'log/paxos',
    'log/core',
    'log/storage',
    'store/service',
  ],
  // A judge shares no code with what it judges.
  'verify/checker': [],
};

/** Packages that must behave alike on real and on simulated machines, with the builtins that each may use. */
const deterministic: Record<string, readonly string[]> = {
  'log/paxos': [],
  'log/core': ['node:zlib'],
  'store/service': ['node:assert', 'node:buffer', 'node:crypto', 'node:zlib'],
};

/** The cache of importsOf(). */
const importsByFile = new Map<string, string[]>();

const forbiddenGlobals = new Set([
  'Date',
  'Promise',
  'performance',
  'process',
  'queueMicrotask',
  'setImmediate',
  'setInterval',
  'setTimeout',
]);

test('every package is in a group, and a group may import only groups that precede it', async (t) => {
  const groups = Object.keys(GROUP_IMPORTS);
  t.strictSame(new Set(PACKAGES.map(({ folder }) => path.dirname(folder))), new Set(groups));
  for (const [group, allowed] of Object.entries(GROUP_IMPORTS))
    for (const other of allowed)
      t.ok(groups.indexOf(groupOf(other)) < groups.indexOf(group), `${group} -> ${other}`);
  for (const folder of Object.keys(PACKAGE_IMPORTS))
    t.ok(
      PACKAGES.some((each) => each.folder === folder),
      folder,
    );
});

test('packages/README.md lists every package', async (t) => {
  const listed = [...read('packages/README.md').matchAll(/^\| \[?`([^`]+)`/gm)].map(([, folder]) => folder);
  t.strictSame(new Set(listed), new Set(PACKAGES.map(({ folder }) => folder)));
});

test('the rules for imports reject an import from a higher layer', async (t) => {
  t.ok(mayImport('log/host', 'log/core'));
  t.ok(mayImport('store/embed', 'sdk/client'));
  t.notOk(mayImport('store/embed', 'sdk/level'));
  t.notOk(mayImport('log/host', 'store/service'));
  t.notOk(mayImport('log/host', 'common/store-protocol'));
  t.notOk(mayImport('sdk/client', 'log/core'));
  t.notOk(mayImport('log/core', 'log/storage'));
  const otel = PACKAGES.find(({ folder }) => folder === 'sdk/otel') as WorkspacePackage;
  t.match(checkImport(otel, 'index.ts', '@kvd/paxos'), 'sdk/otel may import only sdk, common');
});

for (const importer of PACKAGES) {
  const { folder, dependencies } = importer;
  test(`${folder} imports only packages that it may import and declares`, async (t) => {
    const references = (readJson(`packages/${folder}/tsconfig.json`)['references'] ?? []) as {
      path: string;
    }[];
    const used = [
      ...PACKAGES.filter(({ name }) => dependencies.includes(name)).map((each) => each.folder),
      ...references.map((reference) => path.join(folder, reference.path)),
    ];
    const problems = used
      .filter((other) => !mayImport(folder, other))
      .map((other) => `it depends on ${other}: ${ruleOf(folder)}`);
    for (const file of sourceFiles(folder)) {
      for (const specifier of importsOf(file)) {
        const problem = checkImport(importer, file, specifier);
        if (problem) problems.push(`${file} imports ${specifier}: ${problem}`);
      }
    }
    t.strictSame(problems, []);
  });

  test(`${folder} has no import cycle, types included`, async (t) => {
    const imports = new Map(sourceFiles(folder).map((file) => [file, relativeImportsOf(file)]));
    t.same(cycleIn(imports), []);
  });
}

test('only the simulator reaches into the components of the log', async (t) => {
  const others = PACKAGES.filter(({ folder }) => folder !== 'log/core' && folder !== 'verify/sim');
  const files = others.flatMap(({ folder }) => sourceFiles(folder));
  t.strictSame(
    files.filter((file) => /\.internals\b|\binternals(:| })/.test(read(file))),
    [],
  );
});

test('the cycle detector finds an import cycle', (t) => {
  const imports = { a: ['b', 'c'], b: ['c'], c: ['d'], d: ['b'] };
  t.strictSame(cycleIn(new Map(Object.entries(imports))), ['b', 'c', 'd', 'b']);
  t.strictSame(cycleIn(new Map(Object.entries({ ...imports, d: [] }))), []);
  t.end();
});

test('lint refuses a cycle between folders, also through a file at the top level', async (t) => {
  const lint = (shared: string) => {
    const source = t.testdir({
      high: { 'a.ts': "import { b } from '../low/b.js';", 'c.ts': '' },
      low: { 'b.ts': "import type { S } from '../shared.js';" },
      'shared.ts': shared,
    });
    return spawnSync(process.execPath, [path.join(root, 'scripts/lint-layers.mjs'), source], {
      encoding: 'utf8',
    });
  };
  t.match(lint(''), { status: 0 });
  t.match(lint("export * from './high/c.js';"), { status: 1, stderr: /shared.ts imports high\/c.ts/ });
});

for (const name of Object.keys(deterministic)) {
  test(`${name} uses no clock, timer, randomness or promise`, (t) => {
    t.strictSame(sourceFiles(name).flatMap(impuritiesOf), []);
    t.end();
  });
}

test('the Sender uses no clock, timer, randomness or promise', (t) => {
  const files = sourceFiles('sdk/client').filter((file) => file.includes('/core/'));
  t.ok(files.length > 0);
  t.strictSame(files.flatMap(impuritiesOf), []);
  t.end();
});

test('a launcher starts the bundle, unless the modules are newer or another module was loaded first', (t) => {
  const dir = t.testdir({
    bin: {
      dist: { 'kvd.mjs': 'console.log("bundle")' },
      kvd: 'require("./launch.cjs")("kvd", "store/daemon/dist/main.js")',
    },
    packages: {
      'README.md': '',
      store: { daemon: { dist: { 'main.js': 'console.log("modules")', '.tsbuildinfo': '' } } },
    },
    'package.json': '{"type":"module"}',
  });
  const at = (...names: string[]): string => path.join(dir, ...names);
  fs.copyFileSync(path.join(root, 'bin/launch.cjs'), at('bin/launch.cjs'));
  fs.copyFileSync(path.join(root, 'bin/package.json'), at('bin/package.json'));
  const start = (...options: string[]) =>
    spawnSync(process.execPath, [...options, at('bin/kvd')], { encoding: 'utf8' });
  t.match(start(), {
    status: 2,
    stdout: '',
    stderr: `kvd is not built yet. Run: cd ${dir} && npm run setup`,
  });
  fs.mkdirSync(at('node_modules'));
  const [before, after] = [new Date(1_000_000), new Date(2_000_000)];
  fs.utimesSync(at('packages/store/daemon/dist/.tsbuildinfo'), before, before);
  fs.utimesSync(at('bin/dist/kvd.mjs'), after, after);
  t.match(start(), { status: 0, stdout: 'bundle\n', stderr: '' });
  t.match(start('--import=data:text/javascript,'), { status: 0, stdout: 'modules\n' });
  fs.utimesSync(at('packages/store/daemon/dist/.tsbuildinfo'), after, after);
  t.match(start(), { status: 0, stdout: 'modules\n' });
  fs.rmSync(at('bin/dist'), { recursive: true });
  t.match(start(), { status: 0, stdout: 'modules\n' });
  t.end();
});

test('in a fresh clone every script gets as far as installing the dependencies', (t) => {
  // Outside this checkout, where its packages would be resolved.
  const clone = fs.mkdtempSync(path.join(tmpdir(), 'kvd-clone-'));
  t.teardown(() => fs.rmSync(clone, { recursive: true }));
  fs.cpSync(path.join(root, 'scripts'), path.join(clone, 'scripts'), { recursive: true });
  fs.mkdirSync(path.join(clone, 'packages'));
  for (const name of ['setup', 'start', 'test', 'lint', 'pack', 'prepare', 'docs']) {
    const { stdout, stderr } = spawnSync(process.execPath, [`scripts/${name}.mjs`], {
      cwd: clone,
      encoding: 'utf8',
      env: { PATH: '' },
    });
    t.match(stdout + stderr, /spawn npx ENOENT/, name);
    fs.rmSync(path.join(clone, '.setup'), { recursive: true, force: true });
  }
  t.end();
});

test('the test runner reports any kind of failure by name, then the total, and leaves no temporary directory', (t) => {
  const checkout = linkedCheckout(t.testdir({ tmp: {}, checkout: { test: {} } }), {
    'circular.test.ts': `
      import { test } from 'tap';
      test('an error that refers to itself', () => {
        const error = new Error('round and round');
        throw Object.assign(error, { self: error, count: 1n });
      });
      test('diagnostics of other types', (t) => {
        t.fail('odd', { diff: 5, source: { a: 1 }, stack: [1], at: 'here' });
        t.end();
      });
      test('an uncaught exception', () => new Promise(() => setImmediate(() => { throw new Error('thrown'); })));
      test('an unhandled rejection', () => new Promise(() => void Promise.reject(new Error('rejected'))));`,
    'late.test.ts': `
      import { test } from 'tap';
      test('an exception after the last test', async () => {
        process.once('beforeExit', () => setTimeout(() => { throw new Error('too late'); }, 1));
      });`,
    'sound.test.ts': `
      import { test } from 'tap';
      import { statSync } from 'node:fs';
      test('a teardown still finds the folder of its test', async (t) => {
        const folder = t.testdir({});
        t.teardown(() => statSync(folder));
      });`,
  });
  const tmp = path.join(checkout, '../tmp');
  const runTests = (what: string, earlier = '', ...flags: string[]) =>
    spawnSync(process.execPath, ['scripts/test.mjs', what, ...flags], {
      cwd: checkout,
      encoding: 'utf8',
      env: { ...process.env, TMPDIR: tmp, KVD_EARLIER_RUN: earlier, KVD_LINT_FAILED: '' },
    });
  const { status, stdout, stderr } = runTests('test');
  t.match(stdout, /x an error that refers to itself > round and round/, stderr);
  t.match(stdout, /x diagnostics of other types > odd/);
  t.match(
    stdout,
    /x an uncaught exception > thrown\n +at \S*test.circular\.test\.ts:11:/,
    'with its location',
  );
  t.match(stdout, /x an unhandled rejection > rejected/);
  t.match(stdout, /FAIL +test.late\.test\.ts/);
  t.match(stdout, /\n2 passed, 5 failed\n$/);
  t.equal(status, 1);
  t.strictSame(fs.readdirSync(tmp), []);
  t.notMatch(fs.readdirSync(path.join(checkout, '.tap/fixtures')).join(), /test-sound/);

  const earlier = path.join(checkout, '../earlier.txt');
  fs.writeFileSync(earlier, stdout);
  // Without tap, which takes a second to bundle.
  fs.writeFileSync(path.join(checkout, 'test/plain.test.ts'), String.raw`console.log('ok 1 - plain\n1..1');`);
  const next = runTests('test/plain.test.ts', earlier);
  t.match(
    next.stdout,
    /\nWhat failed:\n.*round and round.*\n3 passed, 5 failed\n$/s,
    'a later run repeats it',
  );
  t.equal(next.status, 1);

  const nestedSkip = '# Subtest: outer\n    ok 1 - inner # SKIP no tool\n    1..1\nok 1 - outer\n1..1';
  fs.writeFileSync(path.join(checkout, 'test/skip.test.ts'), `console.log(${JSON.stringify(nestedSkip)});`);
  t.match(runTests('test/skip.test.ts'), { status: 0, stdout: /\n1 passed, 0 failed, 1 skipped\n$/ });
  t.match(runTests('test/skip.test.ts', '', '--fail-on-skip'), {
    status: 1,
    stdout: /x inner: skipped \(no tool\).*\n1 passed, 1 failed\n$/s,
  });
  t.end();
});

test('the test runner fails a file that hangs, and does not wait for a process that a file leaves behind', (t) => {
  const checkout = linkedCheckout(t.testdir({ checkout: { test: {} } }), {
    'hangs.test.ts': String.raw`
      console.log('ok 1 - passes, and then keeps the process alive\n1..1');
      setInterval(() => {}, 1_000);`,
    'leaves.test.ts': String.raw`
      import { spawn } from 'node:child_process';
      spawn('sleep', ['600'], { stdio: 'inherit' }).unref();
      console.log('ok 1 - leaves a process that holds its output open\n1..1');`,
  });
  const runTests = (...args: string[]) =>
    spawnSync(process.execPath, ['scripts/test.mjs', ...args], {
      cwd: checkout,
      encoding: 'utf8',
      env: { ...process.env, KVD_EARLIER_RUN: '', KVD_LINT_FAILED: '' },
    });
  t.match(runTests('test/hangs.test.ts', '--timeout', '1'), {
    status: 1,
    stdout: /FAIL +test.hangs\.test\.ts.*x the file did not end within 1 s/s,
  });
  t.match(runTests('test/leaves.test.ts'), { status: 0, stdout: /\n1 passed, 0 failed\n$/ });
  t.end();
});

test('every bug that tests plant in processes finds its target, and only in the intended program', async (t) => {
  const names = fs.readdirSync(PLANTS_DIRECTORY).map((file) => path.basename(file, '.ts'));
  const plants = await Promise.all(names.map((name) => compilePlant(name)));
  // A planted bug checks only the program's name, so the program need not run.
  const start = (program: string) =>
    spawnSync(process.execPath, [...plants.map(({ nodeOption }) => nodeOption), '-e', '', program], {
      encoding: 'utf8',
    });
  t.equal(start('/bin/kvctl').status, 0);
  t.notOk(plants.some((plant) => plant.wasInstalled()));
  const { status, stderr } = start('/bin/kvd');
  t.equal(status, 0, stderr);
  t.ok(plants.every((plant) => plant.wasInstalled()));
});

test('the lists of the runner name only tests that exist, and CI runs tests of every feature', async (t) => {
  const { LISTED_PATHS, testFiles, tierOf } = await import(path.join(root, 'scripts/lib/suites.mjs'));
  t.strictSame(
    LISTED_PATHS.filter((name: string) => !fs.existsSync(path.join(root, name))),
    [],
  );
  const files: string[] = testFiles();
  const foldersOf = (some: string[]) => new Set(some.map((file) => path.dirname(file)));
  t.strictSame(foldersOf(files.filter((file) => ['quick', 'ci'].includes(tierOf(file)))), foldersOf(files));
});

test('the Docker image ships the version of Node.js that the package requires', async (t) => {
  const read = (file: string): string => fs.readFileSync(path.join(root, file), 'utf8');
  const required = JSON.parse(read('package.json')).engines.node.replace('>=', '');
  const shipped = [...read('Dockerfile').matchAll(/^FROM node:(\d+)/gm)].map(([, major]) => major);
  t.strictSame(shipped, [required, required]);
});

test('the check for nondeterministic code finds every forbidden name', (t) => {
  const found = (text: string) => impurities('x.ts', text).map((line) => line.split(' ').at(-1));
  t.strictSame(found('const a = Date.now() + performance.now();'), ['Date', 'performance']);
  t.strictSame(found('setTimeout(f, 1); setInterval(f, 1); process.exit();'), [
    'setTimeout',
    'setInterval',
    'process',
  ]);
  t.strictSame(found('Math.random(); Math["random"](); Math.max(1, 2);'), ['Math.random', 'Math.random']);
  t.strictSame(found('async function f() { await g(); for await (const x of y) {} }'), [
    'async',
    'await',
    'await',
  ]);
  t.strictSame(found('let p: Promise<void>; globalThis.setTimeout;'), ['Promise', 'globalThis']);
  t.strictSame(
    found('import { type Promise } from "./messages.js"; let p: Promise;'),
    [],
    'an imported name is not the global',
  );
  t.strictSame(
    found('a.process(); b.Date; const c = { performance: 1 }; // Date'),
    [],
    'names of members are not globals',
  );
  t.end();
});

/**
 * A checkout like this one, but with different tests. Everything except the scripts is a symlink; the scripts are
 * copied because they resolve paths relative to their own location.
 */
function linkedCheckout(directory: string, tests: Readonly<Record<string, string>>): string {
  const checkout = path.join(directory, 'checkout');
  for (const name of fs.readdirSync(root)) {
    if (name === 'scripts') fs.cpSync(path.join(root, name), path.join(checkout, name), { recursive: true });
    else if (name !== 'test') fs.symlinkSync(path.join(root, name), path.join(checkout, name));
  }
  fs.symlinkSync(path.join(root, 'test/support'), path.join(checkout, 'test/support'));
  for (const [name, text] of Object.entries(tests)) fs.writeFileSync(path.join(checkout, 'test', name), text);
  return checkout;
}

function groupOf(folder: string): string {
  return folder.split('/')[0] ?? folder;
}

function allowedImportsOf(importer: string): readonly string[] {
  const group = groupOf(importer);
  return PACKAGE_IMPORTS[importer] ?? [group, ...(GROUP_IMPORTS[group] ?? [])];
}

function ruleOf(importer: string): string {
  const allowed = allowedImportsOf(importer).join(', ');
  return `${importer} may import ${allowed ? `only ${allowed}` : 'no other package'} (packages/README.md)`;
}

function mayImport(importer: string, imported: string): boolean {
  const allowed = allowedImportsOf(importer);
  return allowed.includes(imported) || allowed.includes(groupOf(imported));
}

function checkImport(
  { folder, dependencies }: WorkspacePackage,
  file: string,
  specifier: string,
): string | undefined {
  if (specifier.startsWith('.')) {
    const target = path.join(path.dirname(file), specifier);
    if (!target.startsWith(`packages/${folder}/src/`)) return 'it is outside of src';
    return /\.(c?js|json)$/.test(specifier) ? undefined : 'a relative import ends in .js, .cjs or .json';
  }
  const builtins = deterministic[folder];
  if (specifier.startsWith('node:')) {
    return builtins && !builtins.includes(specifier)
      ? 'not in a package that runs in the simulator'
      : undefined;
  }
  const dependency = specifier.split('/', specifier.startsWith('@') ? 2 : 1).join('/');
  const imported = PACKAGES.find(({ name }) => name === dependency);
  if (imported !== undefined && !mayImport(folder, imported.folder)) return ruleOf(folder);
  return dependencies.includes(dependency) ? undefined : 'not among the dependencies in its package.json';
}

function importsOf(file: string): string[] {
  const imports =
    importsByFile.get(file) ??
    ts.preProcessFile(read(file), true, true).importedFiles.map((imported) => imported.fileName);
  importsByFile.set(file, imports);
  return imports;
}

function relativeImportsOf(file: string): string[] {
  const relative = importsOf(file).filter((specifier) => specifier.startsWith('.'));
  return relative.map((specifier) => path.join(path.dirname(file), specifier.replace(/\.js$/, '.ts')));
}

/** The files of an import cycle, with the first repeated at the end; empty if there is no cycle. */
function cycleIn(imports: ReadonlyMap<string, readonly string[]>): string[] {
  const cleared = new Set<string>();
  const search = (file: string, way: readonly string[]): string[] => {
    if (way.includes(file)) return [...way.slice(way.indexOf(file)), file];
    if (cleared.has(file)) return [];
    for (const next of imports.get(file) ?? []) {
      const found = search(next, [...way, file]);
      if (found.length > 0) return found;
    }
    cleared.add(file);
    return [];
  };
  for (const file of imports.keys()) {
    const found = search(file, []);
    if (found.length > 0) return found;
  }
  return [];
}

function impuritiesOf(file: string): string[] {
  return impurities(file, read(file));
}

/** Uses of forbidden globals and keywords, each as `file:line name`. */
function impurities(file: string, text: string): string[] {
  const options = {
    languageVersion: ts.ScriptTarget.ES2023,
    jsDocParsingMode: ts.JSDocParsingMode.ParseNone,
  };
  const source = ts.createSourceFile(file, text, options, true);
  const ours = declaredNames(source);
  const found: string[] = [];
  const report = (node: TypeScript.Node, what: string) => {
    const { line } = source.getLineAndCharacterOfPosition(node.getStart());
    found.push(`${file}:${line + 1} ${what}`);
  };
  const visit = (node: TypeScript.Node): void => {
    if (ts.isAwaitExpression(node) || (ts.isForOfStatement(node) && node.awaitModifier))
      report(node, 'await');
    if (node.kind === ts.SyntaxKind.AsyncKeyword) report(node, 'async');
    if (isMathRandom(node)) report(node, 'Math.random');
    if (ts.isIdentifier(node) && !isMemberName(node) && !ours.has(node.text)) {
      if (forbiddenGlobals.has(node.text) || node.text === 'globalThis') report(node, node.text);
    }
    ts.forEachChild(node, visit);
  };
  visit(source);
  return found;
}

function isMathRandom(node: TypeScript.Node): boolean {
  if (ts.isPropertyAccessExpression(node)) {
    return node.expression.getText() === 'Math' && node.name.text === 'random';
  }
  return (
    ts.isElementAccessExpression(node) &&
    node.expression.getText() === 'Math' &&
    ts.isStringLiteralLike(node.argumentExpression) &&
    node.argumentExpression.text === 'random'
  );
}

/** True for `x` in a.x, { x: 1 }, x(): void and the like, where it names a member and no variable. */
function isMemberName(node: TypeScript.Identifier): boolean {
  const { parent } = node;
  if (ts.isPropertyAccessExpression(parent)) return parent.name === node;
  if (ts.isQualifiedName(parent)) return parent.right === node;
  if (ts.isShorthandPropertyAssignment(parent)) return false;
  return (
    (ts.isTypeElement(parent) || ts.isClassElement(parent) || ts.isObjectLiteralElement(parent)) &&
    parent.name === node
  );
}

/** Names that a file imports or declares itself, which shadow the globals of the same name. */
function declaredNames(source: TypeScript.SourceFile): Set<string> {
  const names = new Set<string>();
  const visit = (node: TypeScript.Node): void => {
    const declares =
      ts.isImportSpecifier(node) ||
      ts.isVariableDeclaration(node) ||
      ts.isParameter(node) ||
      ts.isFunctionDeclaration(node) ||
      ts.isClassDeclaration(node) ||
      ts.isInterfaceDeclaration(node) ||
      ts.isTypeAliasDeclaration(node);
    if (declares && node.name && ts.isIdentifier(node.name)) names.add(node.name.text);
    ts.forEachChild(node, visit);
  };
  visit(source);
  return names;
}

function sourceFiles(folder: string): string[] {
  return fs
    .readdirSync(path.join(root, 'packages', folder, 'src'), { recursive: true, encoding: 'utf8' })
    .filter((file) => file.endsWith('.ts'))
    .map((file) => `packages/${folder}/src/${file}`);
}

function read(file: string): string {
  return fs.readFileSync(path.join(root, file), 'utf8');
}

function readJson(file: string): Record<string, unknown> {
  return JSON.parse(read(file)) as Record<string, unknown>;
}
