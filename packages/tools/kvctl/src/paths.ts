/** Paths of kvd's own files, in a checkout or an installed package, and of per-user files. */
import { existsSync, readFileSync } from 'node:fs';
import { homedir } from 'node:os';
import path from 'node:path';
import { fileURLToPath } from 'node:url';

const root = fileURLToPath(new URL('../../../..', import.meta.url));

/** Holds the version with its commit. The build writes it. */
const versionFile = new URL('../../../../bin/dist/version', import.meta.url);

export function readVersion(): string {
  return readFileSync(versionFile, 'utf8').trim();
}

/** False for an installed package, whose directory is replaced by an update. */
const isCheckout = existsSync(path.join(root, 'pnpm-workspace.yaml'));

export const kvdBin = path.join(root, 'bin', 'kvd');
/** The directory of local clusters, unless --dir overrides it. */
export const dataDir = isCheckout ? path.join(root, 'data') : path.join(dataHome(), 'kvd');
export const dataDirShown = isCheckout ? 'data/ in the repository' : dataDir;
export const sampleFile = path.join(root, 'data', 'sample.jsonl');

/** The home directory, or the current directory if the user has none, as in some containers. */
function home(): string {
  try {
    return homedir();
  } catch {
    return process.cwd();
  }
}

/** The user's directory for data (XDG Base Directory Specification). */
function dataHome(): string {
  return process.env.XDG_DATA_HOME || path.join(home(), '.local', 'share');
}

/**
 * The name by which the user invoked kvctl, such as `bin/kvctl`. Plain `kvctl` if the shell does not report the name
 * (in the variable `_`), or if kvctl is on the PATH.
 */
export function typedName({ _: typed = '', PATH = '' }: NodeJS.ProcessEnv = process.env): string {
  const isPath = path.basename(typed) === 'kvctl' && typed.includes('/');
  return isPath && !PATH.split(path.delimiter).includes(path.dirname(typed)) ? typed : 'kvctl';
}

/** Rewrites the commands in a message to what the user has to type: `kvctl put` may become `bin/kvctl put`. */
export function asTyped(text: string, name = typedName()): string {
  return name === 'kvctl'
    ? text
    : text.replace(/(^|[\s('])kvctl (?=[a-z-])/g, (_, before) => `${before}${name} `);
}

/** The command line that runs `kvctl cluster WORDS` on the cluster in `dir`. */
export function clusterCommand(words: string, dir: string): string {
  const isDefault = path.resolve(dir) === dataDir;
  const typed = /^[\w./:=,@%+-]+$/.test(dir) ? dir : `'${dir.replaceAll("'", `'\\''`)}'`;
  return `kvctl cluster ${words}${isDefault ? '' : ` --dir ${typed}`}`;
}

/** The history file of `kvctl shell`: KVCTL_HISTORY, or one in the user's state directory. */
export function historyFile({ KVCTL_HISTORY, XDG_STATE_HOME } = process.env): string {
  return (
    KVCTL_HISTORY || path.join(XDG_STATE_HOME || path.join(home(), '.local', 'state'), 'kvd', 'kvctl_history')
  );
}
