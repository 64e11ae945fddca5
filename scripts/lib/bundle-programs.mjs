// Bundles the modules of programs into a few files, which halves the time that they take to start. Reads
// packages/*/*/dist, so tsc runs before.
import { readdirSync, rmSync } from 'node:fs';
import { readFile } from 'node:fs/promises';
import path from 'node:path';
import { build } from 'esbuild';
import { root } from './run.mjs';

/** The programs that are bundled in a checkout, by the name of their bundle in bin/dist. */
export const CHECKOUT_PROGRAMS = {
  kvd: 'packages/store/daemon/dist/main.js',
  kvctl: 'packages/tools/kvctl/dist/main.js',
  'kvd-embedded': 'packages/store/daemon/dist/embed/main.js',
  'kvd-manual-clock': 'packages/store/daemon/dist/manual-clock/main.js',
  'verify-log-main': 'packages/log/directory/dist/verify/verify-log-main.js',
  'verify-main': 'packages/store/data-directory/dist/verify/verify-main.js',
  'password-thread': 'packages/store/daemon/dist/auth/password-thread.js',
  'end-orphans': 'packages/tools/kvctl/dist/program/end-orphans.js',
};

/**
 * @param programs files that are started as programs, by the name of their bundle
 * @param home the directory under which bin/dist is written
 */
export async function bundlePrograms({ programs, home = root, external = [] }) {
  const outdir = path.join(home, 'bin/dist');
  const { metafile } = await build({
    absWorkingDir: root,
    metafile: true,
    entryPoints: programs,
    outdir,
    bundle: true,
    splitting: true,
    format: 'esm',
    outExtension: { '.js': '.mjs' },
    platform: 'node',
    target: 'node26',
    // Optional dependencies of ws.
    external: ['bufferutil', 'utf-8-validate', ...external],
    plugins: [jsoncParserPlugin, originalPathsPlugin({ programs, outdir: path.join(root, 'bin/dist') })],
    banner: {
      js: `import { createRequire as createBundleRequire } from 'node:module';
import { fileURLToPath as bundleUrlToPath } from 'node:url';
const require = createBundleRequire(import.meta.url);
const urlRelativeToBundle = (location) => new URL(location, import.meta.url);`,
    },
    logLevel: 'warning',
  });
  const made = new Set(Object.keys(metafile.outputs).map((file) => path.basename(file)));
  for (const file of readdirSync(outdir)) if (!made.has(file)) rmSync(path.join(outdir, file));
}

/** Selects the ES module of jsonc-parser. Its `main` is UMD, whose calls of require() a bundler cannot follow. */
export const jsoncParserPlugin = {
  name: 'jsonc-parser',
  setup({ onResolve, resolve }) {
    onResolve({ filter: /^jsonc-parser$/ }, ({ kind, resolveDir }) =>
      resolve('jsonc-parser/lib/esm/main.js', { kind, resolveDir }),
    );
  },
};

/**
 * Keeps `import.meta.url` and `__dirname` of each module pointing to its original location, so that it finds its
 * files and native add-ons. Paths of programs are replaced by those of their bundles.
 */
export function originalPathsPlugin({ programs, outdir }) {
  const programFile = (location) => {
    const found = Object.entries(programs).find(([, file]) => path.join(root, file) === location);
    return found === undefined ? undefined : path.join(root, `bin/dist/${found[0]}.mjs`);
  };
  const from = (location) => `urlRelativeToBundle(${JSON.stringify(path.relative(outdir, location))})`;
  return {
    name: 'original-paths',
    setup({ onLoad }) {
      onLoad({ filter: /\.[cm]?js$/ }, async ({ path: file }) => {
        const text = await readFile(file, 'utf8');
        const isModule = text.includes('import.meta.url');
        if (!isModule && !text.includes('__dirname')) return undefined;
        const contents = isModule
          ? text
              .replace(/new URL\('([^']+)', import\.meta\.url\)/g, (_, relativePath) => {
                const location = path.resolve(path.dirname(file), relativePath);
                return from(programFile(location) ?? location);
              })
              .replaceAll('import.meta.url', `${from(file)}.href`)
          : text.replace(/\b__dirname\b/g, `bundleUrlToPath(${from(path.dirname(file))})`);
        return { contents, loader: 'js' };
      });
    },
  };
}
