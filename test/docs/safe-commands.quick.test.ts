/**
 * Checks that the commands in this repository are safe to copy: none fetches a package that merely has one of kvd's names
 * in the public registry, and none leaves a secret where `git add` or `docker build` would pick it up.
 */
import { execFileSync, spawnSync } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'tap';
import { root } from '../support/cluster.js';

/** One of kvd's names, as a registry would look it up. An alias or a file after `@` says where it comes from instead. */
const NAME = String.raw`(?:kvd|kvctl|@kvd/[\w-]+)(?:@(?!npm:@|file:|git\+)[\w.^~*-]+)?(?![\w@/:-]|\.\w)`;
/** The other words of the same command. */
const WORDS = String.raw`(?: +[^\s\x60'"&|;#]+)*?`;
const OPTIONS = String.raw`(?: +-[\w=-]*)*`;
const UNSAFE = [
  // Without `--`, npx takes the options of the command as its own.
  String.raw`\b(?:npx|npm (?:exec|x))(?! --no -- )${OPTIONS}[ =]${NAME}`,
  String.raw`\b(?:bunx|bun x|pnpx|pnpm dlx|yarn dlx)${OPTIONS}[ =]${NAME}`,
  String.raw`\b(?:npm|pnpm|yarn|bun|deno)(?: global)? (?:install|i|add)${WORDS} +${NAME}`,
  String.raw`\bnpm:${NAME}`,
  // A global package is looked up by its name at the next update, wherever it came from.
  String.raw`\bnpm (?:install|i|add)(?=${WORDS} +(?:--global|-g)\b)${WORDS} +\S*kvd\S*`,
].map((pattern) => new RegExp(pattern, 'g'));

/** What a command creates, as a pattern and the path of one file. */
const SECRETS: readonly (readonly [RegExp, (name: string) => string])[] = [
  [/cert create --dir ([\w./-]+)/g, (directory) => `${directory}/ca.key`],
  [/cp .*\.key ([\w.-]+)\/$/gm, (directory) => `${directory}/replica.key`],
  [/(?:auth enable|auth recover|token create|token rotate).* > ([\w./-]+)/g, (file) => file],
  [/snapshot save (?:- .*> )?([\w-]+\.[\w.]+)/g, (file) => file],
  [/archive run ([a-z][\w-]*) --/g, (directory) => `${directory}/base`],
];

const texts = new Map(
  execFileSync('git', ['ls-files', '-z'], { cwd: root, encoding: 'utf8' })
    .split('\0')
    // Tests may run unsafe commands against a registry of their own.
    .filter((file) => file !== '' && !/(^|\/)test\/|^data\/|\.png$/.test(file))
    .filter((file) => existsSync(path.join(root, file)))
    .map((file) => [file, readFileSync(path.join(root, file), 'utf8')]),
);

function unsafeCommandsIn(text: string): string[] {
  // A command may continue on the next line, after a backslash or within a code span.
  const joined = text
    .replace(/\\\n/g, ' ')
    .replace(/(?<!`)`[^`\n]*(?:\n[^`\n]+)?`/g, (span) => span.replace(/\n */, ' '));
  return UNSAFE.flatMap((pattern) => joined.match(pattern) ?? []);
}

/** Docker matches each pattern from the root of the context, against a path and against each of its directories. */
function isIgnoredByDocker(file: string): boolean {
  let isIgnored = false;
  for (const line of texts.get('.dockerignore')?.match(/^[^#\n].*/gm) ?? []) {
    const pattern = line
      .replace(/^!/, '')
      .replaceAll('.', '\\.')
      .replace(/\*\*\/|\*/g, (wildcard) => (wildcard === '*' ? '[^/]*' : '(?:.*/)?'));
    if (new RegExp(`^${pattern}(?:/|$)`).test(file)) isIgnored = !line.startsWith('!');
  }
  return isIgnored;
}

test('the check tells unsafe commands from safe ones', async (t) => {
  for (const command of [
    'npx kvctl status',
    'npx --yes kvd',
    'npx --no kvd --version',
    'npx --package=kvd kvctl',
    'Run `npx\n  kvctl status`.',
    'npm exec -- kvctl',
    'bunx kvd',
    'pnpm dlx kvctl',
    'Run npm install kvd.',
    'npm i -D express kvd@latest',
    'npm install \\\n  kvd',
    'yarn add @kvd/client',
    "import 'npm:kvd'",
    'npm install --global --prefix /usr/local ./kvd-VERSION.tgz',
    'npm install ./kvd-0.6.0.tgz -g',
  ])
    t.not(unsafeCommandsIn(command).length, 0, command);
  for (const command of [
    'npx --no -- kvctl status',
    'npm install ./kvd-VERSION.tgz',
    'npm install kvd@npm:@acme/kvd',
    'yarn add kvd@file:./kvd-VERSION.tgz',
    'npm install express && kvctl status',
  ])
    t.same(unsafeCommandsIn(command), [], command);
});

test("no page, script, deployment file or message fetches somebody else's package", async (t) => {
  const found = [...texts].flatMap(([file, text]) =>
    unsafeCommandsIn(text).map((command) => `${file}: ${command}`),
  );
  t.same(
    found,
    [],
    'write `npx --no -- COMMAND`, and install from a file or a scope (docs/guide/INSTALL.md)',
  );
});

test("Git and Docker ignore the keys, tokens and backups that the manual's commands create", async (t) => {
  const manual = [...texts]
    .filter(([file]) => /^(README|docs\/)/.test(file))
    .map(([, text]) => text)
    .join('\n');
  for (const [pattern, fileOf] of SECRETS) {
    const files = new Set([...manual.matchAll(pattern)].map(([, name = '']) => fileOf(name)));
    t.not(files.size, 0, `the manual has ${pattern}`);
    for (const file of [...files].filter((each) => !path.isAbsolute(each))) {
      t.equal(spawnSync('git', ['check-ignore', '--quiet', file], { cwd: root }).status, 0, `Git: ${file}`);
      t.ok(isIgnoredByDocker(file), `Docker: ${file}`);
    }
  }
  const sources = [...texts.keys()].filter((file) => file.startsWith('packages/'));
  t.same(sources.filter(isIgnoredByDocker), [], 'the image is still built from all sources');
});
