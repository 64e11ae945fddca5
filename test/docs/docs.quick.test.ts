/**
 * Checks that everything the documents refer to exists: links and their anchors, files, identifiers attributed to a
 * file, commands and planted bugs. test/docs/readme.test.ts runs the commands of the README.
 */
import { execFileSync } from 'node:child_process';
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { CLUSTER_VERSION } from '@kvd/store-protocol';
import { PLANTED_BUGS } from '@kvd/sim';
import { test } from 'tap';
import { workspacePackages } from '../support/workspace.js';
import { manualPages, pagesIn } from './support/manual.js';

const root = fileURLToPath(new URL('../..', import.meta.url));
let commands: ReadonlySet<string> | null = null;
const documents = [...manualPages(), ...['docs', 'docs/internals'].flatMap(pagesIn), 'packages/README.md'];
/** Paths of the source files, by file name. */
const sourceFiles = allSourceFiles();
const plantedBugs = new Set(PLANTED_BUGS.map(({ name }) => name));

for (const document of documents) {
  const text = readFileSync(path.join(root, document), 'utf8');
  // Excludes code blocks, which contain output and diagrams.
  const prose = text.replace(/^```[\s\S]*?^```$/gm, '');

  test(`${document}: every link has a target`, async (t) => {
    for (const [, target = ''] of prose.matchAll(/\]\(([^)\s]+)\)/g)) {
      if (/^https?:/.test(target)) continue;
      const [file = '', anchor] = target.split('#');
      const linked = file === '' ? document : path.join(path.dirname(document), file);
      t.ok(existsSync(path.join(root, linked)), target);
      if (anchor !== undefined)
        t.ok(anchorsOf(linked).includes(anchor), `${linked} has the heading #${anchor}`);
    }
  });

  test(`${document}: every file that it names exists`, async (t) => {
    for (const [, name = ''] of prose.matchAll(
      /`((?:packages(?:\/[\w-]+){1,2})|[\w@./-]+\.(?:ts|mjs|md|yml|kvd|jsonl))`/g,
    )) {
      t.ok(isThere(name), name);
    }
  });

  test(`${document}: every identifier that it attributes to a file is in that file`, async (t) => {
    for (const [, file = '', names = ''] of prose.matchAll(/`([\w/-]+\.ts)`\s+\(((?:`\w+`(?:,\s)?)+)\)/g)) {
      const source = sourceOf(file);
      for (const [, name = ''] of names.matchAll(/`(\w+)`/g)) {
        t.match(source, new RegExp(`\\b${name}\\b`), `${name} in ${file}`);
      }
    }
  });

  test(`${document}: every planted bug that it names is in the simulator`, async (t) => {
    for (const [, names = ''] of prose.matchAll(/planted\s+bugs?\s+((?:`[\w-]+`(?:,\s+)?)+)/g)) {
      for (const [, name = ''] of names.matchAll(/`([\w-]+)`/g)) t.ok(plantedBugs.has(name), name);
    }
  });

  test(`${document}: every kvctl command that it names exists`, async (t) => {
    const mentioned = new Set(
      [...text.matchAll(/\bbin\/kvctl ([a-z][a-z-]*)/g)].map(([, command]) => command),
    );
    for (const command of mentioned) t.ok(kvctlCommands().has(command ?? ''), `kvctl ${command}`);
  });
}

test('docs/reference/COMMANDS.md has a section for every command that kvctl --help lists', async (t) => {
  const page = readFileSync(path.join(root, 'docs/reference/COMMANDS.md'), 'utf8');
  for (const command of kvctlCommands())
    t.match(page, new RegExp(`^### kvctl ${command}( |$)`, 'm'), command);
});

test('RELEASES lists the cluster version and the data format of this release', async (t) => {
  const { version } = JSON.parse(readFileSync(path.join(root, 'package.json'), 'utf8')) as {
    version: string;
  };
  const [, format] = /FORMAT_VERSION = (\d+)/.exec(sourceOf('identity-file.ts')) ?? [];
  const page = readFileSync(path.join(root, 'docs/reference/RELEASES.md'), 'utf8');
  t.match(page, `\n| ${version} | `);
  // Between releases, the last row is that of the next one.
  t.match(page.match(/^\| \d+\.\d+\.\d+ .*/gm)?.at(-1), ` | ${CLUSTER_VERSION} | ${format} |`);
});

test('the design pages that released programs name in their output still exist', async (t) => {
  for (const page of ['CHECKER', 'LIVE']) t.ok(documents.includes(`docs/internals/${page}.md`), page);
});

test('document sections cited in comments exist', async (t) => {
  let named = 0;
  for (const file of [...sourceFiles.values()].flat().filter((name) => name.endsWith('.ts'))) {
    // A reference may span a line break.
    const text = readFileSync(file, 'utf8').replace(/\n\s*(?:\*|\/\/)\s*/g, ' ');
    for (const [, page = '', heading = ''] of text.matchAll(/\b([A-Z]{4,})(?:\.md)?, "([^"]+)"/g)) {
      const pages = documents.filter((name) => path.basename(name) === `${page}.md`);
      if (pages.length === 0) continue;
      named += 1;
      const isNamed = pages.flatMap(sectionsOf).includes(anchorOf(heading));
      t.ok(isNamed, `${path.relative(root, file)}: ${page}, "${heading}"`);
    }
  }
  t.ok(named > 0);
});

function kvctlCommands(): ReadonlySet<string> {
  const help = () =>
    execFileSync(process.execPath, [path.join(root, 'bin/kvctl'), '--help'], { encoding: 'utf8' });
  commands ??= new Set([...help().matchAll(/^\s+kvctl ([a-z-]+)/gm)].map(([, command]) => command ?? ''));
  return commands;
}

/** Anchors of a document's headings, as GitHub generates them. */
function anchorsOf(document: string): string[] {
  const text = readFileSync(path.join(root, document), 'utf8').replace(/^```[\s\S]*?^```$/gm, '');
  return [...text.matchAll(/^#+ (.*)$/gm)].map(([, heading = '']) => anchorOf(heading));
}

/** Headings, and the words in bold that paragraphs begin with. */
function sectionsOf(document: string): string[] {
  const text = readFileSync(path.join(root, document), 'utf8');
  const bold = [...text.matchAll(/^(?:- )?\*\*([^*]+)\*\*/gm)].map(([, words = '']) => anchorOf(words));
  return [...anchorsOf(document), ...bold];
}

function anchorOf(heading: string): string {
  return heading
    .toLowerCase()
    .replace(/[^\w\- ]/g, '')
    .replace(/ /g, '-');
}

/** A file is named by its path from the root, packages/ or docs/, or by its file name alone. */
function isThere(name: string): boolean {
  if (name.includes('/'))
    return ['', 'packages', 'docs'].some((base) => existsSync(path.join(root, base, name)));
  if (existsSync(path.join(root, name))) return true;
  return sourceFiles.has(name) || documents.some((document) => path.basename(document) === name);
}

/** Text of the named file, or of all source files with this name. */
function sourceOf(name: string): string {
  const files = name.includes('/') ? [path.join(root, 'packages', name)] : (sourceFiles.get(name) ?? []);
  return files.map((file) => readFileSync(file, 'utf8')).join('\n');
}

function allSourceFiles(): ReadonlyMap<string, readonly string[]> {
  const folders = workspacePackages().flatMap(({ folder }) => [
    `packages/${folder}/src`,
    `packages/${folder}/test`,
  ]);
  const files = new Map<string, string[]>();
  for (const folder of [...folders, 'test', 'scripts']
    .map((name) => path.join(root, name))
    .filter(existsSync)) {
    for (const file of readdirSync(folder, { recursive: true, encoding: 'utf8' })) {
      const name = path.basename(file);
      files.set(name, [...(files.get(name) ?? []), path.join(folder, file)]);
    }
  }
  return files;
}
