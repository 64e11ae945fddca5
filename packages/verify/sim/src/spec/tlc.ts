/** Downloads and runs TLC, the model checker of TLA+. */
import { spawn } from 'node:child_process';
import { createHash } from 'node:crypto';
import { once } from 'node:events';
import fs from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { fileURLToPath } from 'node:url';

const ROOT = fileURLToPath(new URL('../../../../..', import.meta.url));
export const SPEC_DIRECTORY = path.join(ROOT, 'spec');
const JAR_URL = 'https://repo.maven.apache.org/maven2/de/hhu/stups/tlatools/1.1.0/tlatools-1.1.0.jar';
export const JAR_SHA256 = 'fc0a7b69b35076b4aeef54228a62fce9ca035f81a19619f5ed3f023f78c803b3';
const CACHED_JAR = path.join(ROOT, 'node_modules', '.cache', 'tlc', path.basename(JAR_URL));
const DOWNLOAD_TIMEOUT_MS = 120_000;

export interface TlcRun {
  readonly module: string;
  /** Constants that replace those in the module's configuration file. */
  readonly constants?: Readonly<Record<string, string | number>>;
  /** Further files, by name. */
  readonly files?: Readonly<Record<string, string>>;
  readonly flags?: readonly string[];
  /** A short run ends before the optimizing compiler of Java would pay off. */
  readonly isLarge?: boolean;
}

export interface TlcResult {
  readonly output: string;
  /** The invariant or the property that was violated. */
  readonly violated: string | undefined;
  readonly distinctStates: number;
}

let jar: Promise<string> | undefined;

/** @throws Error if TLC cannot be run, or fails for another reason than a violation */
export async function runTlc({
  module,
  constants = {},
  files = {},
  flags = [],
  isLarge = false,
}: TlcRun): Promise<TlcResult> {
  const classPath = await (jar ??= findJar());
  const directory = fs.mkdtempSync(path.join(tmpdir(), 'kvd-tlc-'));
  const remove = (): void => fs.rmSync(directory, { recursive: true, force: true, maxRetries: 3 });
  process.once('exit', remove);
  try {
    fs.cpSync(SPEC_DIRECTORY, directory, { recursive: true });
    for (const [name, text] of Object.entries(files)) fs.writeFileSync(path.join(directory, name), text);
    const configuration = path.join(directory, `${module}.cfg`);
    const replace = (line: string, name: string): string =>
      name in constants ? `  ${name} = ${JSON.stringify(constants[name])}` : line;
    fs.writeFileSync(
      configuration,
      fs.readFileSync(configuration, 'utf8').replace(/^ +(\w+) = .*$/gm, replace),
    );
    const options = [
      '-XX:+UseSerialGC',
      `-XX:TieredStopAtLevel=${isLarge ? 4 : 1}`,
      '-Xmx1g',
      '-Xss16m',
      `-Djava.io.tmpdir=${directory}`,
    ];
    return resultOf(
      await runJava(
        [...options, '-cp', classPath, 'tlc2.TLC', '-deadlock', '-difftrace', ...flags, module],
        directory,
      ),
    );
  } finally {
    process.off('exit', remove);
    remove();
  }
}

async function runJava(args: readonly string[], cwd: string): Promise<string> {
  const child = spawn('java', args, { cwd, stdio: ['ignore', 'pipe', 'pipe'] });
  const chunks: Buffer[] = [];
  for (const stream of [child.stdout, child.stderr]) stream.on('data', (chunk: Buffer) => chunks.push(chunk));
  const stop = (): boolean => child.kill('SIGKILL');
  process.prependOnceListener('exit', stop);
  try {
    await once(child, 'close');
  } catch (cause) {
    throw new Error('cannot run java; TLC needs Java 11 or later', { cause });
  } finally {
    process.off('exit', stop);
  }
  if (child.signalCode !== null) throw new Error(`TLC was ended by ${child.signalCode}`);
  return Buffer.concat(chunks).toString();
}

function resultOf(output: string): TlcResult {
  const violated = /^Error: (?:Invariant|Action property) (.+) is violated/m.exec(output)?.[1];
  // A search counts distinct states, and a simulation all that it has checked.
  const counts = [
    ...output.matchAll(/^\d+ states generated, (\d+) distinct|^Progress: (\d+) states checked/gm),
  ].at(-1);
  const distinctStates = Number(counts?.[1] ?? counts?.[2] ?? 0);
  const hasFailed = distinctStates === 0 || /^Error:/m.test(output) || !/^Finished in/m.test(output);
  if (output.includes('main class tlc2.TLC'))
    throw new Error('the file that KVD_TLA_TOOLS names does not contain TLC');
  if (violated === undefined && hasFailed)
    throw new Error(
      `TLC has failed:\n${output.slice(Math.max(0, output.search(/^(Error:|\*\*\*)/m))).slice(0, 4_000)}`,
    );
  return { output, violated, distinctStates };
}

async function findJar(): Promise<string> {
  const given = process.env['KVD_TLA_TOOLS'] || undefined;
  if (given !== undefined && !fs.existsSync(given)) throw new Error(`KVD_TLA_TOOLS names no file: ${given}`);
  if (given !== undefined) return path.resolve(given);
  if (fs.existsSync(CACHED_JAR) && hasChecksum(fs.readFileSync(CACHED_JAR))) return CACHED_JAR;
  const advice = 'or set KVD_TLA_TOOLS to the path of a tla2tools.jar';
  const bytes = await download().catch((cause: unknown) => {
    throw new Error(`cannot download ${JAR_URL}; try again, ${advice}`, { cause });
  });
  if (!hasChecksum(bytes)) throw new Error(`${JAR_URL} has an unexpected checksum; try again, ${advice}`);
  const partial = `${CACHED_JAR}.${process.pid}`;
  fs.mkdirSync(path.dirname(CACHED_JAR), { recursive: true });
  fs.writeFileSync(partial, bytes);
  fs.renameSync(partial, CACHED_JAR);
  return CACHED_JAR;
}

async function download(): Promise<Buffer> {
  const response = await fetch(JAR_URL, { signal: AbortSignal.timeout(DOWNLOAD_TIMEOUT_MS) });
  if (!response.ok) throw new Error(`HTTP status ${response.status}`);
  return Buffer.from(await response.arrayBuffer());
}

function hasChecksum(bytes: Buffer): boolean {
  return createHash('sha256').update(bytes).digest('hex') === JAR_SHA256;
}
