/**
 * Plants a bug from ./plants in real kvd or kvctl processes, through `node --import`. The bug is compiled here, once,
 * so the processes start without a TypeScript loader. A bug that finds no target makes the process fail at startup.
 */
import { build, type Plugin } from 'esbuild';
import { existsSync, mkdtempSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { fileURLToPath, pathToFileURL } from 'node:url';

export const PLANTS_DIRECTORY = fileURLToPath(new URL('plants/', import.meta.url));

export interface Plant {
  /** The option for NODE_OPTIONS. */
  readonly nodeOption: string;
  /** True once a process has installed the bug. */
  wasInstalled(): boolean;
}

/** The built file of a package, or of a source file that is imported by a relative path. */
function builtFileOf(specifier: string, directory: string): string {
  if (!specifier.startsWith('.')) return createRequire(import.meta.url).resolve(specifier);
  return path.join(directory, specifier.replace('/src/', '/dist/'));
}

/** Turns every import into the URL of the built module that the process itself loads, so that classes are shared. */
const builtModules: Plugin = {
  name: 'built-modules',
  setup(bundler) {
    bundler.onResolve({ filter: /./ }, ({ kind, path: specifier, resolveDir }) => {
      if (kind === 'entry-point') return undefined;
      return { path: pathToFileURL(builtFileOf(specifier, resolveDir)).href, external: true };
    });
  },
};

/** Compiles the bug with this name. Only `programs` install it, although their child processes inherit the option. */
export async function compilePlant(
  name: string,
  programs: readonly ('kvd' | 'kvctl')[] = ['kvd'],
): Promise<Plant> {
  // The test runner removes the temporary directory.
  const directory = mkdtempSync(path.join(tmpdir(), 'plant-'));
  const marker = path.join(directory, 'installed');
  const loader = path.join(directory, 'load.mjs');
  await build({
    entryPoints: [path.join(PLANTS_DIRECTORY, `${name}.ts`)],
    outfile: path.join(directory, 'bug.mjs'),
    bundle: true,
    format: 'esm',
    platform: 'node',
    plugins: [builtModules],
  });
  writeFileSync(
    loader,
    `import { writeFileSync } from 'node:fs';
    if (${JSON.stringify(programs)}.some((name) => process.argv[1]?.endsWith('/bin/' + name))) {
      await import('./bug.mjs');
      writeFileSync(${JSON.stringify(marker)}, '');
    }`,
  );
  return { nodeOption: `--import=${pathToFileURL(loader).href}`, wasInstalled: () => existsSync(marker) };
}
