// Module hooks that typescript.mjs registers. (https://nodejs.org/api/module.html#customization-hooks)
import { existsSync } from 'node:fs';
import { readFile } from 'node:fs/promises';
import { fileURLToPath } from 'node:url';
import { transform } from 'esbuild';

/**
 * Resolves an import of `./x.js` to x.ts if that exists, as TypeScript does. A package's source resolves to its
 * compiled file instead, which other packages import too, so that each class exists only once.
 */
export function resolve(specifier, context, next) {
  if (!/^\.{1,2}\/.*\.js$/.test(specifier)) return next(specifier, context);
  const { href } = new URL(specifier, context.parentURL);
  const compiled = href.replace(/(.*\/packages\/[^/]+)\/src\//, '$1/dist/');
  const candidates = [...(compiled === href ? [] : [compiled]), href.replace(/js$/, 'ts')];
  const url = candidates.find((each) => existsSync(fileURLToPath(each)));
  return url === undefined ? next(specifier, context) : { url, format: 'module', shortCircuit: true };
}

export async function load(url, context, next) {
  if (!url.endsWith('.ts')) return next(url, context);
  const text = await readFile(fileURLToPath(url), 'utf8');
  const { code } = await transform(text, {
    loader: 'ts',
    sourcefile: url,
    sourcemap: 'inline',
    target: 'node20',
  });
  return { format: 'module', source: code, shortCircuit: true };
}
