/**
 * Completes the kvctl commands that the web console displays, so that a copied command reaches this cluster and no
 * other: `kvctl get a` becomes `kvctl -e HOST:PORT,… get a`. No I/O.
 */

/** A command is `start + clusterFlags + rest`. It is split so that the flags can be styled differently. */
export interface CommandParts {
  readonly start: string;
  readonly clusterFlags: string;
  readonly rest: string;
}

export interface ClusterTarget {
  readonly endpoints: readonly string[];
  readonly hasTls: boolean;
  readonly needsToken: boolean;
  /** The directory of a local test cluster (`kvctl cluster`). If empty, commands show the placeholder DIRECTORY. */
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
