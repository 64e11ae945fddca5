/** Finds the packages of the workspace, which are in packages/GROUP/NAME (packages/README.md). */
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { fileURLToPath } from 'node:url';

export interface WorkspacePackage {
  /** The name in its package.json, such as `@kvd/log-core`. */
  readonly name: string;
  /** The path from packages/, such as `log/core`. */
  readonly folder: string;
  /** The absolute path. */
  readonly directory: string;
  readonly dependencies: readonly string[];
}

const PACKAGES = fileURLToPath(new URL('../../packages', import.meta.url));

/** The packages of this checkout, or those in `packages`. Releases up to 0.7 have no groups. */
export function workspacePackages(packages = PACKAGES): WorkspacePackage[] {
  const search = (directory: string): WorkspacePackage[] => {
    const manifest = path.join(directory, 'package.json');
    if (!existsSync(manifest))
      return readdirSync(directory, { withFileTypes: true })
        .filter((entry) => entry.isDirectory() && entry.name !== 'node_modules')
        .flatMap((entry) => search(path.join(directory, entry.name)));
    const { name, dependencies = {} } = JSON.parse(readFileSync(manifest, 'utf8')) as {
      readonly name: string;
      readonly dependencies?: object;
    };
    const folder = path.relative(packages, directory);
    return [{ name, folder, directory, dependencies: Object.keys(dependencies) }];
  };
  return search(packages);
}
