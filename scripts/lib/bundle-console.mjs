// Bundles the console for browsers into packages/console/page: one script, one style sheet and the page that names
// them. Their names have a hash of what is in them, so that a browser may keep them. The worker knows the names.
// The playground lies beside it, and is fetched only by who opens it.
import fs from 'node:fs';
import path from 'node:path';
import { build } from 'esbuild';
import { root } from './run.mjs';

export const pageFolder = path.join(root, 'packages/console/page');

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
  const source = path.join(root, 'packages/console');
  fs.rmSync(pageFolder, { recursive: true, force: true });
  fs.cpSync(path.join(source, 'src/page/icon.svg'), path.join(pageFolder, 'icon.svg'));
  const names = await bundlePage(source, 'index.html', {
    entryPoints: { console: 'dist/main.js', style: 'src/page/style.css' },
    // What is imported when it is needed, such as the lessons, becomes a file of its own.
    splitting: true,
    chunkNames: '[name]-[hash]',
    format: 'esm',
  });
  await build({
    ...COMMON,
    entryPoints: [path.join(source, 'dist/service-worker/worker.js')],
    outfile: path.join(pageFolder, 'worker.js'),
    define: { FILES: JSON.stringify(['icon.svg', ...names]) },
  });
  await bundlePlayground();
}

/** Its script is no module, so that the page also opens as a file. */
function bundlePlayground() {
  const source = path.join(root, 'packages/playground');
  const nodeShims = path.join(source, 'dist/node-shims.js');
  const { version } = JSON.parse(fs.readFileSync(path.join(root, 'package.json'), 'utf8'));
  const setup = (bundler) => {
    // The store also has code for real disks. It is left out as unused, with what it imports of Node.js.
    bundler.onResolve({ filter: /^(node:|(classic-)?level$)/ }, ({ path: name }) =>
      /^node:(buffer|crypto|zlib|util\/types)$/.test(name)
        ? { path: nodeShims }
        : { external: true, sideEffects: false },
    );
  };
  return bundlePage(source, 'playground.html', {
    entryPoints: ['dist/main.js', 'src/page/playground.css'].map((file) => ({ in: file, out: 'playground' })),
    // Made as a module, since unused files have top-level await. No import is left in it.
    format: 'esm',
    inject: [nodeShims],
    define: { VERSION: JSON.stringify(version) },
    plugins: [{ name: 'without-node', setup }],
  });
}

/** Writes the files of a page, and the page that names them. Returns their names. */
async function bundlePage(source, pageName, options) {
  const settings = { absWorkingDir: source, entryNames: '[name]-[hash]', outdir: pageFolder, metafile: true };
  const { metafile } = await build({ ...COMMON, ...settings, ...options });
  const names = Object.keys(metafile.outputs).map((file) => path.basename(file));
  let page = fs.readFileSync(path.join(source, 'src/page/index.html'), 'utf8');
  for (const name of names) page = page.replace(name.replace(/-\w+\./, '.'), name);
  fs.writeFileSync(path.join(pageFolder, pageName), page);
  return names;
}
