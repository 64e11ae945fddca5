/** Formats kvctl commands with the options that address one specific cluster and no other. Pure functions. */

/** The parts of a command. `clusterFlags` names the cluster. */
export interface CommandParts {
  readonly start: string;
  readonly clusterFlags: string;
  readonly rest: string;
}

export interface ClusterTarget {
  readonly endpoints: readonly string[];
  readonly hasTls: boolean;
  readonly needsToken: boolean;
  /** The directory in which `kvctl cluster` stores this cluster. Empty if unknown; the user then fills it in. */
  readonly directory: string;
}

/** Commands that need no cluster: they work on files or only print help. */
const WITHOUT_CLUSTER = /^(cert|recover) | --help$/;

/** @param command begins with `kvctl` */
export function withClusterFlags(command: string, target: ClusterTarget): CommandParts {
  const words = command.replace(/^kvctl /, '');
  if (WITHOUT_CLUSTER.test(words)) return { start: 'kvctl ', clusterFlags: '', rest: words };
  if (words.startsWith('cluster ')) {
    const clusterFlags = `--dir ${shellQuote(target.directory || 'DIRECTORY')} `;
    return { start: 'kvctl cluster ', clusterFlags, rest: words.slice('cluster '.length) };
  }
  const tls = target.hasTls ? '--tls-ca CA-FILE ' : '';
  const token = target.needsToken ? '--token-file FILE ' : '';
  return { start: 'kvctl ', clusterFlags: `-e ${target.endpoints.join()} ${tls}${token}`, rest: words };
}

/** Quotes what a shell would not take as one word. */
export function shellQuote(text: string): string {
  return /^[\w./:@-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;
}
