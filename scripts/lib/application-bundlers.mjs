// What the library files of the package need in order to pass through an application's own bundler or file tracer.
import { isBuiltin } from 'node:module';

/** Their functions are called for every command. esbuild would reach each through a getter that V8 cannot optimize. */
const HOT_MODULES = new Set(['node:buffer', 'node:util/types', 'node:zlib']);

/**
 * An esbuild plugin that loads the modules of Node.js without `require()`. When an application bundles CommonJS into an
 * ES module, a `require()` that is left over fails with "Dynamic require". That is also why ws is bundled.
 */
export const builtinModulesPlugin = {
  name: 'builtin-modules',
  setup({ onResolve, onLoad }) {
    onResolve({ filter: /^[\w:/]+$/ }, ({ path, kind }) => {
      if (!isBuiltin(path)) return undefined;
      const isHot = kind === 'import-statement' && HOT_MODULES.has(path);
      return { path: path.replace(/^(node:)?/, 'node:'), namespace: isHot ? 'hot-builtin' : 'builtin' };
    });
    onLoad({ filter: /./, namespace: 'builtin' }, ({ path }) => ({
      contents: `module.exports = process.getBuiltinModule('${path}');`,
    }));
    onLoad({ filter: /./, namespace: 'hot-builtin' }, ({ path }) => ({
      contents: Object.keys(process.getBuiltinModule(path))
        .map(
          (name) =>
            `export const ${name} = /* @__PURE__ */ (() => process.getBuiltinModule('${path}').${name})();`,
        )
        .join('\n'),
    }));
  },
};

/**
 * Defines what originalPathsPlugin refers to. Inside an ES module there is no `__filename`. The files are not found then,
 * and the error says to mark the package as external.
 */
export const LOCATION_BANNER = `const { fileURLToPath: bundleUrlToPath, pathToFileURL: bundlePathToUrl } = process.getBuiltinModule('node:url');
const urlRelativeToBundle = (location) => new URL(location, bundlePathToUrl(typeof __filename === 'string' ? __filename : 'bundle/index.js'));`;

/**
 * A Next.js standalone build contains only the files that its tracer finds in the code. It does not follow kvd/replica
 * into the replica's process, so a function that is never called names what that process needs.
 */
export function tracingFooter(name) {
  // kvd/log starts a process too, which verifies its directory.
  if (name !== 'replica' && name !== 'log') return '';
  return `function filesOfTheReplicaProcess() {
  const path = require('node:path');
  return [path.join(__dirname, '../bin'), path.join(__dirname, '../packages/tools/console/page'), require('classic-level')];
}`;
}
