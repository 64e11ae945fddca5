/**
 * Checks docs/reference/api against the docstrings. `npm run docs:reference` runs this file with KVD_UPDATE_REFERENCE=1,
 * which rewrites the pages.
 */
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { test } from 'tap';
import { findUndocumented, readDeclarations } from './support/api/declarations.js';
import { anchorOf, markdownOf } from './support/api/docstrings.js';
import { ENTRY_POINTS } from './support/api/layout.js';
import { renderPages } from './support/api/pages.js';

const root = fileURLToPath(new URL('../..', import.meta.url));
const directory = path.join(root, 'docs/reference/api');
const declarations = readDeclarations(path.join(root, 'packages'), ENTRY_POINTS);
const pages = renderPages(declarations);
if (process.env.KVD_UPDATE_REFERENCE === '1')
  for (const [file, text] of pages) writeFileSync(path.join(directory, file), text);

test('the pages match the docstrings', async (t) => {
  t.strictSame(readdirSync(directory).sort(), [...pages.keys()].sort());
  for (const [file, text] of pages) {
    const isCurrent = readFileSync(path.join(directory, file), 'utf8') === text;
    t.ok(isCurrent, `run \`npm run docs:reference\` to update docs/reference/api/${file}`);
  }
});

test('every entry point of the package is covered', async (t) => {
  const { exports } = JSON.parse(readFileSync(path.join(root, 'package.json'), 'utf8')) as {
    exports: object;
  };
  const modules = Object.keys(exports).map((name) => path.posix.join('kvd', name));
  t.strictSame(new Set(declarations.map(({ module }) => module)), new Set(modules));
});

test('everything public has a docstring', async (t) => {
  t.strictSame(findUndocumented(declarations), [], 'write one, or mark the member @internal');
});

test('no two headings of a page have the same anchor', async (t) => {
  for (const [file, text] of pages) {
    const anchors = [...text.matchAll(/^#+ (.*)$/gm)].map(([, heading = '']) => anchorOf(heading));
    t.strictSame(
      anchors.filter((anchor, index) => anchors.indexOf(anchor) !== index),
      [],
      file,
    );
  }
});

test('a class with undocumented, internal and inherited members', async (t) => {
  const packages = t.testdir({
    'index.ts': `
      interface SecretOptions {}
      interface OpenOptions { force?: boolean }
      /** A base. */
      class Base {
        /** Is inherited. */
        close(): void {}
      }
      /** A door. */
      export class Door extends Base {
        private secretField = 1;
        /** @internal */
        secretMethod(options: SecretOptions): void {}
        open({ force }: OpenOptions = {}) { return 1; }
      }`,
  });
  const found = readDeclarations(packages, { 'kvd/test': 'index.ts' });
  t.strictSame(findUndocumented(found), ['Door.open', 'OpenOptions', 'OpenOptions.force']);
  const page = renderPages(found).get('test.md') ?? '';
  t.match(page, 'Door extends [Base](#base)');
  t.match(page, 'open(options?: [OpenOptions](#openoptions)): number');
  t.equal(page.match(/Is inherited/g)?.length, 1);
  t.notMatch(page, /secret/i);
});

test('a docstring keeps its Markdown, and gains links and code blocks', async (t) => {
  const convert = (text: string) =>
    markdownOf(text, (name) => (name === 'KvdError' ? '#kvderror' : undefined));
  const markdown = 'One.\n\n- `a<b>`\n  continued\n\n| a | b |\n|---|---|\n| 1 | 2 |';
  t.equal(convert(markdown), markdown);
  t.equal(convert('Of <id>:\n\n    a();\n\n    b();'), 'Of \\<id>:\n\n```ts\na();\n\nb();\n```');
  t.match(convert('See docs/guide/KEYS.md.'), /^See \[.+\]\(\.\.\/\.\.\/guide\/KEYS\.md\)\.$/);
  t.equal(
    convert('@throws KvdError KVD_A: this.\n  KVD_B: that'),
    '**Throws** [`KvdError`](#kvderror)\n\n- `KVD_A`: this.\n- `KVD_B`: that.',
  );
});
