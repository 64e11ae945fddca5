// Starts a program for the launchers in this directory, or prints how to build it.
//
// It starts the bundle (scripts/bundle.mjs), which takes half the time. It starts the modules instead when they are
// newer, and with node --import, because drills and tests replace single modules that way.
const fs = require('node:fs');
const path = require('node:path');
const { pathToFileURL } = require('node:url');

const root = path.dirname(__dirname);

module.exports = function launch(name, main) {
  // An installation from a Git URL has only these launchers and the package that scripts/prepare.mjs has built.
  const packaged = path.join(root, 'dist/package/bin/dist', `${name}.mjs`);
  if (!fs.existsSync(path.join(root, 'packages')) && fs.existsSync(packaged)) {
    void import(pathToFileURL(packaged));
    return;
  }
  const modules = path.join(root, 'packages', main);
  if (!fs.existsSync(modules) || !fs.existsSync(path.join(root, 'node_modules'))) {
    console.error(`${name} is not built yet. Run: cd ${root} && npm run setup`);
    process.exit(2);
  }
  const joined = path.join(__dirname, 'dist', `${name}.mjs`);
  const isPreloaded = /--import\b/.test(`${process.env.NODE_OPTIONS} ${process.execArgv.join(' ')}`);
  void import(pathToFileURL(!isPreloaded && isCurrent(joined) ? joined : modules));
};

function isCurrent(joined) {
  const joinedMs = modifiedMs(joined);
  return subfoldersOf(path.join(root, 'packages'))
    .flatMap(subfoldersOf)
    .every((folder) => modifiedMs(path.join(folder, 'dist/.tsbuildinfo')) < joinedMs);
}

function subfoldersOf(folder) {
  return fs
    .readdirSync(folder, { withFileTypes: true })
    .filter((entry) => entry.isDirectory())
    .map((entry) => path.join(folder, entry.name));
}

/** Returns 0 when there is no such file. */
function modifiedMs(file) {
  return fs.statSync(file, { throwIfNoEntry: false })?.mtimeMs ?? 0;
}
