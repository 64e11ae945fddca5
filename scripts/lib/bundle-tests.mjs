// Compiles test files before they run. Each file runs in a process of its own, and loading tap and our packages module
// by module takes a process up to two seconds of CPU time. One bundle with shared chunks takes a fraction of that.
// `npm run lint` checks the types.
import { existsSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { readFile } from 'node:fs/promises';
import { isBuiltin } from 'node:module';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import { build, transform } from 'esbuild';
import { CHECKOUT_PROGRAMS } from './bundle-programs.mjs';
import { root } from './run.mjs';

/** The libraries that are bundled. All others are loaded from where they are installed. */
const BUNDLED = /^(tap$|@kvd\/)/;
const SEEDED_FAST_CHECK = path.join(root, 'scripts/lib/seeded-fast-check.mjs');
const TARGET = 'node26';

export class TestBundle {
  directory = mkdtempSync(path.join(root, '.setup/tests-'));

  /** @param files test files, from the root @throws Error if one does not compile */
  async build(files) {
    const { outputFiles } = await build({
      write: false,
      absWorkingDir: root,
      entryPoints: files,
      outbase: root,
      outdir: this.directory,
      outExtension: { '.js': '.mjs' },
      bundle: true,
      splitting: true,
      format: 'esm',
      platform: 'node',
      // Resolve libraries as Node.js does.
      conditions: [],
      mainFields: ['main'],
      target: TARGET,
      // Tests and messages rely on the names of classes, which esbuild changes when two collide.
      keepNames: true,
      sourcemap: true,
      sourcesContent: false,
      // Without this, esbuild would follow the `paths` of tsconfig files.
      tsconfigRaw: {},
      alias: {
        'async-hook-domain': path.join(root, 'scripts/lib/test-domain.mjs'),
        '@tapjs/typescript': path.join(root, 'scripts/lib/test-typescript.mjs'),
      },
      plugins: [compiledSources, installedLibraries, originalLocations],
      banner: { js: `const require = process.getBuiltinModule('module').createRequire(import.meta.url);` },
      logLevel: 'silent',
    });
    for (const { path: file, text } of outputFiles) {
      mkdirSync(path.dirname(file), { recursive: true });
      writeFileSync(file, withUnnamedArrowFunctions(text));
    }
  }

  /** The module that runs a test file. */
  moduleOf(file) {
    return path.join(this.directory, file.replace(/\.ts$/, '.mjs'));
  }

  remove() {
    rmSync(this.directory, { recursive: true, force: true });
  }
}

/** Resolves a package's source to its compiled file, which other packages import too, so that each class exists once. */
const compiledSources = {
  name: 'compiled-sources',
  setup({ onResolve }) {
    onResolve({ filter: /^\..*\/src\/.*\.js$/ }, ({ path: specifier, resolveDir }) => {
      const file = path.relative(root, path.resolve(resolveDir, specifier));
      const compiled = path.join(root, file.replace(/^(packages[\\/](?:[^\\/]+[\\/]){2})src/, '$1dist'));
      return existsSync(compiled) ? { path: compiled } : undefined;
    });
  },
};

/** Leaves libraries out of the bundle. They get absolute URLs, because pnpm installs each beside the package that needs it. */
const installedLibraries = {
  name: 'installed-libraries',
  setup({ onResolve, resolve }) {
    onResolve({ filter: /^[^.]/ }, async ({ path: name, kind, importer, resolveDir, pluginData }) => {
      const isOurs = kind !== 'entry-point' && !importer.includes('node_modules');
      if (!isOurs || pluginData?.isResolving || isBuiltin(name) || BUNDLED.test(name)) return undefined;
      if (name === 'fast-check' && importer !== SEEDED_FAST_CHECK) return { path: SEEDED_FAST_CHECK };
      const found = await resolve(name, { kind, resolveDir, pluginData: { isResolving: true } });
      if (found.errors.length > 0) return found;
      return { path: kind === 'require-call' ? found.path : pathToFileURL(found.path).href, external: true };
    });
  },
};

/** Keeps `import.meta` and `__dirname` of each module pointing to its original location. */
const originalLocations = {
  name: 'original-locations',
  setup({ onLoad }) {
    onLoad({ filter: /\.([cm]?js|ts)$/ }, async ({ path: file }) => {
      const text = await readFile(file, 'utf8');
      if (!/import\.meta|__dirname/.test(text)) return undefined;
      const directory = JSON.stringify(path.dirname(file));
      const { code } = await transform(withBundledPrograms(text, file), {
        loader: file.endsWith('.ts') ? 'ts' : 'js',
        sourcefile: file,
        sourcemap: 'inline',
        target: TARGET,
        define: {
          'import.meta.url': JSON.stringify(pathToFileURL(file).href),
          'import.meta.dirname': directory,
          __dirname: directory,
        },
      });
      return { contents: code, loader: 'js' };
    });
  },
};

/** Replaces the paths of programs that the module starts by those of their bundles, which start in a third of the time. */
function withBundledPrograms(text, file) {
  return text.replace(/(?<=new URL\()'([^']+)'(?=, import\.meta\.url\))/g, (literal, relativePath) => {
    const location = path.resolve(path.dirname(file), relativePath);
    const [name] =
      Object.entries(CHECKOUT_PROGRAMS).find(([, each]) => path.join(root, each) === location) ?? [];
    return name === undefined ? literal : JSON.stringify(path.join(root, `bin/dist/${name}.mjs`));
  });
}

/** `keepNames` also names every arrow function each time it is created, which slows down hot code. Skips those. */
function withUnnamedArrowFunctions(text) {
  return text.replace(/^var __name = \(target, value\) => /m, '$&!target.prototype ? target : ');
}
