/** Where replicas can run (docs/INSTALL.md, "Platforms and runtimes"). Clients run everywhere. */

/** Why no replica runs, and no data directory is written, on this `process.platform`; null: they are. */
export function whyNoReplicaOn(platform: string): string | null {
  if (platform !== 'win32') return null;
  return (
    'replicas do not run on Windows, where a directory cannot be synced, so a power cut could lose acknowledged ' +
    'writes. Nothing was written. Run this in WSL 2 or Docker; the client and the commands of kvctl that ask a ' +
    'running cluster work on Windows (docs/INSTALL.md)'
  );
}
