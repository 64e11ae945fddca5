/**
 * The platforms on which replicas are supported (docs/reference/PLATFORMS.md). Clients run everywhere.
 */

/**
 * Returns why replicas cannot run, and data directories cannot be written, on this `process.platform`; null if it is
 * supported.
 */
export function unsupportedPlatformReason(platform: string): string | null {
  if (platform !== 'win32') return null;
  return (
    'replicas do not run on Windows, where a directory cannot be synced, so a power failure could lose acknowledged ' +
    'writes. Nothing was written. Run this in WSL 2 or Docker; the client and the kvctl commands that connect to a ' +
    'running cluster work on Windows (docs/reference/PLATFORMS.md)'
  );
}
