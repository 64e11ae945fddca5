/** Paths of files of kvd, in a checkout or an installed package, and of the user. */
import { existsSync, readFileSync } from 'node:fs';
import { homedir } from 'node:os';
import path from 'node:path';
import { fileURLToPath } from 'node:url';

const root = fileURLToPath(new URL('../../..', import.meta.url));

/** Holds the version with its commit. The build writes it. */
const versionFile = new URL('../../../bin/dist/version', import.meta.url);

export function readVersion(): string {
  return readFileSync(versionFile, 'utf8').trim();
}

/** False for an installed package, whose folder an update replaces. */
const isCheckout = existsSync(path.join(root, 'pnpm-workspace.yaml'));

export const kvdBin = path.join(root, 'bin', 'kvd');
/** Where local clusters are, unless --dir says otherwise. */
export const dataDir = isCheckout ? path.join(root, 'data') : path.join(dataHome(), 'kvd');
export const dataDirShown = isCheckout ? 'data/ in the repository' : dataDir;
export const sampleFile = path.join(root, 'data', 'sample.jsonl');

/** The current directory for those who have no home, as in some containers. */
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
 * How the user has typed `kvctl`, as in `bin/kvctl`. Just `kvctl` where the shell does not say, or finds it by its
 * name alone.
 */
export function typedName({ _: typed = '', PATH = '' }: NodeJS.ProcessEnv = process.env): string {
  const isPath = path.basename(typed) === 'kvctl' && typed.includes('/');
  return isPath && !PATH.split(path.delimiter).includes(path.dirname(typed)) ? typed : 'kvctl';
}

/** Writes the commands in a message as the user has to type them. */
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

/** The file of the shell's history: KVCTL_HISTORY, or one in the user's state directory. */
export function historyFile({ KVCTL_HISTORY, XDG_STATE_HOME } = process.env): string {
  return (
    KVCTL_HISTORY || path.join(XDG_STATE_HOME || path.join(home(), '.local', 'state'), 'kvd', 'kvctl_history')
  );
}
