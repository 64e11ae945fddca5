/**
 * Builds earlier releases from this checkout's git history, so that a test can run their kvd beside the
 * current one. They use the dependencies installed here. For them alone, the root package.json still lists prom-client and yaml.
 */
import { execFileSync } from 'node:child_process';
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  renameSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import type * as client from '@kvd/client';
import type * as dataDirectory from '@kvd/data-directory';
import { OLDEST_PEER_RELEASE } from '@kvd/store-protocol';
import { buildSync } from 'esbuild';
import { root } from './cluster.js';
import { type WorkspacePackage, workspacePackages } from './workspace.js';

const cache = path.join(root, 'node_modules/.cache/kvd-releases');

/** The commit of each release. */
export const RELEASES = {
  '0.1.0': '8ece245',
  '0.2.0': '293d463',
  '0.3.0': '3e21637',
  '0.4.0': '3929776',
  '0.5.0': 'b5e8f12',
  '0.6.0': '1f84d7f8',
  '0.7.0': '927e9820',
  '0.8.0': '0c508014',
  '0.9.0': '0cb51422',
  '0.10.0': 'aef317ff',
  '0.11.0': '580092a0',
} as const;

export type Release = keyof typeof RELEASES;

/** The release whose replicas and programs work beside this one. Its cluster version is CLUSTER_VERSION_MIN. */
export const PREVIOUS_RELEASE: Release = OLDEST_PEER_RELEASE;

/** Paths of kvd and kvctl of a release. @throws Error if the git history does not contain it */
export function releasedProgram(version: Release): {
  readonly kvd: string;
  readonly kvctl: string;
} {
  const commit = RELEASES[version];
  const directory = path.join(cache, commit);
  if (!existsSync(directory)) {
    if (!hasCommit(commit))
      throw new Error(`the git history lacks release ${version} (${commit}); run \`git fetch --unshallow\``);
    mkdirSync(cache, { recursive: true });
    const made = mkdtempSync(`${directory}-`);
    make(commit, made);
    try {
      renameSync(made, directory);
    } catch (error) {
      // Another process has built it meanwhile.
      if (!existsSync(directory)) throw error;
      rmSync(made, { recursive: true });
    }
  }
  return { kvd: path.join(directory, 'bin/kvd'), kvctl: path.join(directory, 'bin/kvctl') };
}

/** The URL of a release's package, which may have had several names. */
function releasedModule(version: Release, ...names: string[]): string {
  const packages = workspacePackages(path.join(releasedProgram(version).kvd, '../../packages'));
  const found = packages.find(({ name }) => names.includes(name));
  if (found === undefined) throw new Error(`release ${version} has no package ${names.join(' or ')}`);
  return pathToFileURL(path.join(found.directory, 'dist/index.js')).href;
}

/** A release's client. It has today's types, although it lacks what was added since. */
export function releasedClient(version: Release): Promise<typeof client> {
  return import(releasedModule(version, '@kvd/client'));
}

/** The code with which a release since 0.7.0 opens the store's data directory, with today's types. */
export function releasedDataDirectory(version: Release): Promise<typeof dataDirectory> {
  return import(releasedModule(version, '@kvd/data-directory'));
}

/** The URL of a release's `kvd/log`, which exists since 0.7.0. */
export function releasedLogLibrary(version: Release): string {
  return releasedModule(version, '@kvd/log-library', '@kvd/open-log');
}

function hasCommit(commit: string): boolean {
  try {
    execFileSync('git', ['cat-file', '-e', `${commit}^{commit}`], { cwd: root, stdio: 'ignore' });
    return true;
  } catch {
    return false;
  }
}

function make(commit: string, directory: string): void {
  const archive = execFileSync('git', ['archive', commit, 'bin', 'packages', 'package.json'], {
    cwd: root,
    maxBuffer: 2 ** 28,
  });
  execFileSync('tar', ['xf', '-', '-C', directory], { input: archive });
  // Later releases read their version from this file.
  mkdirSync(path.join(directory, 'bin/dist'), { recursive: true });
  writeFileSync(path.join(directory, 'bin/dist/version'), `${commit}\n`);
  mkdirSync(path.join(directory, 'node_modules'));
  const packages = workspacePackages(path.join(directory, 'packages'));
  for (const each of packages) install(each, packages);
}

/** The extension of a source file, its module format, and the extension of the compiled file. */
const MODULE_KINDS = [
  ['.ts', 'esm', '.js'],
  ['.cts', 'cjs', '.cjs'],
] as const;

/** Compiles a package file by file and links its dependencies. */
function install(
  { name, directory: place, dependencies }: WorkspacePackage,
  release: readonly WorkspacePackage[],
): void {
  const sources = readdirSync(path.join(place, 'src'), { recursive: true, encoding: 'utf8' });
  for (const [extension, format, built] of MODULE_KINDS)
    buildSync({
      entryPoints: sources
        .filter((file) => file.endsWith(extension))
        .map((file) => path.join(place, 'src', file)),
      outdir: path.join(place, 'dist'),
      outbase: path.join(place, 'src'),
      outExtension: { '.js': built },
      format,
      target: 'node26',
      logLevel: 'error',
    });
  for (const dependency of dependencies) {
    const link = path.join(place, 'node_modules', dependency);
    mkdirSync(path.dirname(link), { recursive: true });
    const target =
      release.find((each) => each.name === dependency)?.directory ?? installedAt(dependency, name);
    // Relative, because the directory is renamed when it is complete.
    symlinkSync(path.relative(path.dirname(link), target), link);
  }
}

/** Finds an installed library. The package that needed it in an earlier release may have been renamed or split. */
function installedAt(library: string, neededBy: string): string {
  const packages = workspacePackages();
  const candidates = [...packages.filter(({ name }) => name === neededBy), ...packages].map(({ directory }) =>
    path.join(directory, 'node_modules', library),
  );
  return candidates.find((each) => existsSync(each)) ?? path.join(root, 'node_modules', library);
}
