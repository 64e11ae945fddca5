/**
 * Parses the code blocks of the README and the manual, so that tests can run them as written. Comments in the Markdown,
 * which readers do not see, control how (TESTING, "Examples in the manual"):
 *
 *     <!-- test: test/backup/backup.test.ts -->      that test runs the next block
 *     <!-- test sh: test/backup/backup.test.ts -->   that test runs all later `sh` blocks
 *     <!-- test: none, it needs systemd -->             no test can run the next block, for this reason
 *     <!-- setup js: const sendMail = () => {}; -->     code that runs at this point, but is not shown
 */
import { readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { freePorts } from '@kvd/processes';
import { transform } from 'esbuild';
import { root } from '../../support/cluster.js';

export interface CodeBlock {
  /** As named after the fence, except that `ts` counts as `js`. */
  readonly language: string;
  readonly code: string;
  /** The test file that runs the block, or `none, REASON`. Undefined: test/docs/manual.nightly.test.ts runs it. */
  readonly test: string | undefined;
}

/** All blocks of one language on a page, combined into one script. */
export interface Script {
  readonly code: string;
  /** Matches output that contains, in order, the text of every `prints:` comment. `…` stands for any text. */
  readonly prints: RegExp;
}

const BLOCK_OR_COMMENT =
  /^(?<indent> *)```(?<fence>\w*)\n(?<code>[^]*?)^\k<indent>```$|<!-- (?<kind>test|setup)(?: (?<scope>\w+))?:\s(?<text>[^]*?)\s*-->/gm;

/** The README and the pages of the manual, without the internals, as paths from the root. */
export function manualPages(): string[] {
  return ['README.md', ...['docs/guide', 'docs/examples', 'docs/reference'].flatMap(pagesIn)];
}

/** The pages directly in a folder, as paths from the root. */
export function pagesIn(folder: string): string[] {
  return readdirSync(path.join(root, folder), { withFileTypes: true })
    .filter((entry) => entry.isFile() && entry.name.endsWith('.md'))
    .map(({ name }) => `${folder}/${name}`);
}

export function codeBlocksOf(page: string): CodeBlock[] {
  const blocks: CodeBlock[] = [];
  const testByLanguage = new Map<string, string>();
  let testOfNextBlock: string | undefined;
  for (const match of readFileSync(path.join(root, page), 'utf8').matchAll(BLOCK_OR_COMMENT)) {
    const { indent = '', fence = '', code = '', kind, scope, text = '' } = match.groups ?? {};
    if (kind === 'setup') blocks.push({ language: scope ?? '', code: `${text}\n`, test: undefined });
    else if (kind === 'test' && scope !== undefined) testByLanguage.set(scope, text);
    else if (kind === 'test') testOfNextBlock = text;
    else {
      const language = fence === 'ts' ? 'js' : fence;
      const test = testOfNextBlock ?? testByLanguage.get(language);
      blocks.push({ language, code: code.replace(new RegExp(`^${indent}`, 'gm'), ''), test });
      testOfNextBlock = undefined;
    }
  }
  return blocks;
}

/** The code of the page's first block that contains `text`. */
export function codeContaining(page: string, text: string): string {
  const block = codeBlocksOf(page).find(({ code }) => code.includes(text));
  if (block === undefined) throw new Error(`${page} has no block with ${text}`);
  return block.code;
}

/**
 * The JavaScript of a page as one program, or null if it has none. Each block sees the names of earlier blocks, and may
 * declare them again. `kv` is a connected client, unless the page begins by declaring its own. The replicas
 * of a log that it opens on 127.0.0.1:17001 to 17003 get free ports.
 */
export async function programOf(page: string): Promise<Script | null> {
  const blocks = ownBlocks(page, 'js');
  if (blocks.length === 0) return null;
  const imported = new Set<string>();
  const imports: string[] = [];
  const bodies = blocks.map((block) =>
    block.replace(/^import (?:\{([^}]*)\}|(\w+)) from (.*);\n/gm, (_, names = '', defaultName, from) => {
      const clauses = defaultName ? [`default as ${defaultName}`] : (names as string).split(',');
      for (const clause of clauses.map((each) => each.trim()).filter(Boolean)) {
        if (!imported.has(clause)) imports.push(`import { ${clause} } from ${from};\n`);
        imported.add(clause);
      }
      return '';
    }),
  );
  const client = bodies[0]?.includes('const kv = ')
    ? ''
    : "const kv = await (await import('kvd')).connect({ endpoints: '127.0.0.1:15000', timeoutMs: 60_000 });\n";
  const nested = `${bodies.map((body) => `{\n${body}`).join('')}process.exit();\n${'}'.repeat(bodies.length)}`;
  const { code } = await transform(imports.join('') + client + nested, { loader: 'ts' });
  const ports = await freePorts(3);
  return {
    code: code.replace(/(?<=127\.0\.0\.1:)1700([123])/g, (_, id: string) => String(ports[Number(id) - 1])),
    prints: expectedOutput(blocks),
  };
}

/** A page's shell commands as one script, or null if it has none. With `test`, those that are left to that test. */
export function shellScriptOf(page: string, test?: string): Script | null {
  const blocks = ownBlocks(page, 'sh', test);
  return blocks.length === 0 ? null : { code: blocks.join(''), prints: expectedOutput(blocks) };
}

/** Replaces the manual's addresses, in which replica 1 is 127.0.0.1:15000, by those of a test cluster. */
export function withAddresses(code: string, addressOf: (replica: number) => string): string {
  return code.replace(/127\.0\.0\.1:1500(\d)/g, (_, index: string) => addressOf(Number(index) + 1));
}

/** The blocks that are left to `test`, or by default those that are not left to another test. */
function ownBlocks(page: string, language: string, test?: string): string[] {
  return codeBlocksOf(page)
    .filter((block) => block.language === language && block.test === test)
    .map(({ code }) => code);
}

export function expectedOutput(blocks: readonly string[]): RegExp {
  const texts = [...blocks.join('').matchAll(/(?:\/\/|#) prints: (.*)$/gm)].map(([, text = '']) => text);
  const patterns = texts.map((text) => text.replace(/[\\^$.*+?()[\]{}|]/g, '\\$&').replaceAll('…', '[^]*?'));
  return new RegExp(patterns.join('[^]*?'));
}
