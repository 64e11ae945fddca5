// Bundles the console for browsers into packages/tools/console/page: one script, one style sheet and the HTML page that
// references them. The file names contain a content hash, so browsers can cache them, and the service worker is given
// the list. The playground is bundled into the same directory, and is fetched only when it is opened.
import fs from 'node:fs';
import path from 'node:path';
import { build } from 'esbuild';
import { root } from './run.mjs';

export const pageDirectory = path.join(root, 'packages/tools/console/page');

const COMMON = {
  absWorkingDir: root,
  bundle: true,
  minify: true,
  platform: 'browser',
  target: ['chrome123', 'firefox120', 'safari17.5'],
  legalComments: 'none',
  logLevel: 'warning',
};

export async function bundleConsole() {
  const source = path.join(root, 'packages/tools/console');
  fs.rmSync(pageDirectory, { recursive: true, force: true });
  fs.cpSync(path.join(source, 'src/page/icon.svg'), path.join(pageDirectory, 'icon.svg'));
  const names = await bundlePage(source, 'index.html', {
    entryPoints: { console: 'dist/main.js', style: 'src/page/style.css' },
    // Dynamic imports, such as the lessons, become separate chunks.
    splitting: true,
    chunkNames: '[name]-[hash]',
    format: 'esm',
  });
  await build({
    ...COMMON,
    entryPoints: [path.join(source, 'dist/service-worker/worker.js')],
    outfile: path.join(pageDirectory, 'worker.js'),
    define: { FILES: JSON.stringify(['icon.svg', ...names]) },
  });
  await bundlePlayground();
}

/** Bundles the playground. It is loaded as a classic script, so that the page also works from a file: URL. */
function bundlePlayground() {
  const source = path.join(root, 'packages/tools/playground');
  const nodeShims = path.join(source, 'dist/node-shims.js');
  const { version } = JSON.parse(fs.readFileSync(path.join(root, 'package.json'), 'utf8'));
  const setup = (bundler) => {
    // The storage code for real disks is unused here, so tree shaking removes it with its Node.js imports.
    bundler.onResolve({ filter: /^(node:|(classic-)?level$)/ }, ({ path: name }) =>
      /^node:(buffer|crypto|os|zlib|util\/types)$/.test(name)
        ? { path: nodeShims }
        : { external: true, sideEffects: false },
    );
  };
  return bundlePage(source, 'playground.html', {
    entryPoints: ['dist/main.js', 'src/page/playground.css'].map((file) => ({ in: file, out: 'playground' })),
    // Built as ESM because some unused files have top-level await. The output contains no imports.
    format: 'esm',
    inject: [nodeShims],
    define: { VERSION: JSON.stringify(version) },
    plugins: [{ name: 'without-node', setup }],
  });
}

/** Writes the assets of a page and the HTML that references them. Returns the file names of the assets. */
async function bundlePage(source, pageName, options) {
  const settings = {
    absWorkingDir: source,
    entryNames: '[name]-[hash]',
    outdir: pageDirectory,
    metafile: true,
  };
  const { metafile } = await build({ ...COMMON, ...settings, ...options });
  const builtin = Object.values(metafile.outputs)
    .flatMap(({ imports }) => imports)
    .find(({ path: name }) => name.startsWith('node:'));
  if (builtin !== undefined)
    throw new Error(`${pageName} imports ${builtin.path}, which a browser does not have`);
  const names = Object.keys(metafile.outputs).map((file) => path.basename(file));
  let page = fs.readFileSync(path.join(source, 'src/page/index.html'), 'utf8');
  for (const name of names) page = page.replace(name.replace(/-\w+\./, '.'), name);
  fs.writeFileSync(path.join(pageDirectory, pageName), page);
  return names;
}
