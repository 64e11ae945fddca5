/** Extracts the JavaScript examples of the README and the manual as runnable programs. */
import { readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { transform } from 'esbuild';
import { root } from './cluster.js';

export interface DocExample {
  readonly page: string;
  /** Its imports are those on the page: it needs an installed `kvd`. */
  readonly program: string;
  readonly prints: RegExp;
}

/** Expected output of the programs of some pages. The others only have to exit successfully. */
const PRINTS: Readonly<Record<string, RegExp>> = {
  'README.md': /^hello, ann\n$/,
  'TUTORIAL.md': /^open\nnow closed\nmine\nbaked bread\nstill here\n$/,
  'BUILDING.md': /^blue \d+\nconfig\/colour green\n[^]*true 10\.0\.0\.1\n1\n7 3\n$/,
  'CLIENT.md': /^1\nput config\/colour blue \d+ /,
  'JOBS.md':
    /^sent to ann\n.*added: false }\nreceipt of attempt 1 50\n(?=[^]*stuck the attempt took)(?=[^]*KVD_JOB_FAILED)[^]*morning \S+T0[56]:00:00.000Z\ncode\nnews\nwaiting .*\ntrue\n$/,
  'LEVEL.md': /^a \{ n: 1 \}\nb \{ n: 2 \}\n$/,
  'LOCKS.md': /^10\.0\.0\.1:81 \d+\n$/,
};

/** @param addressOf returns the address of a replica by its number; in the manual, replica 1 is 127.0.0.1:15000 */
export async function docExamples(addressOf: (replica: number) => string): Promise<DocExample[]> {
  const manual = readdirSync(path.join(root, 'docs')).filter((name) => name.endsWith('.md'));
  const programs: DocExample[] = [];
  for (const page of ['README.md', ...manual.map((name) => `docs/${name}`)]) {
    const shown = programOf(readFileSync(path.join(root, page), 'utf8'));
    if (shown === '') continue;
    const placed = shown.replace(/127\.0\.0\.1:1500(\d)/g, (_, n) => addressOf(Number(n) + 1));
    const tsconfigRaw = { compilerOptions: { verbatimModuleSyntax: true } };
    const { code } = await transform(placed, { loader: 'ts', tsconfigRaw });
    const name = path.basename(page);
    programs.push({ page: name, program: code, prints: PRINTS[name] ?? /^/ });
  }
  return programs;
}

/**
 * Combines all JavaScript blocks of a page into one program: names that one block imports are available to the next.
 * `kv` is the client that the page connects, or one that is connected here.
 */
function programOf(page: string): string {
  const blocks = [...page.matchAll(/^```[jt]s\n([^]*?)^```$/gm)].map(([, block = '']) => block);
  if (blocks.length === 0) return '';
  const imports = new Set(blocks.flatMap((block) => block.match(/^import .*$/gm) ?? []));
  const bodies = blocks.map((block) => block.replace(/^import .*\n/gm, ''));
  const connecting = bodies.findIndex((body) => body.includes('const kv = '));
  if (connecting === -1) imports.add("import { connect as connectHere } from 'kvd';");
  const first = bodies[connecting] ?? "const kv = await connectHere({ endpoints: '127.0.0.1:15000' });\n";
  const others = bodies.filter((_, index) => index !== connecting).map((body) => `{\n${body}}\n`);
  return `${[...imports].join('\n')}\n${first}${others.join('')}await kv.close();\n`;
}
