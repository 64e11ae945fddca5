/** Resolves port 0 in the replica's own address to a free port. This happens before the options are parsed. */
import { once } from 'node:events';
import { createServer } from 'node:net';
import { listen } from '../listen.js';

/** The options that name the replica's own address. */
const OWN_ADDRESS = ['listen', 'advertise'] as const;

interface RawOption {
  readonly value: unknown;
}

/**
 * Finds the options that give this replica port 0, and returns their new values by name, all with the same free port.
 * `sourceOf` returns the unparsed value of an option.
 */
export async function withFreePort(
  sourceOf: (name: string) => RawOption | undefined,
): Promise<ReadonlyMap<string, string>> {
  const textOf = (name: string): string => {
    const value = sourceOf(name)?.value;
    return typeof value === 'string' ? value : '';
  };
  // Matches this replica's entry in --peers if its port is 0, such as `2=host:0`. Group 1 is all before the port.
  const peersEntryPattern = new RegExp(`((?:^|,)\\s*${Number(sourceOf('id')?.value)}=[^,]*:)0(?=[,/]|$)`);
  const optionsWithPortZero = OWN_ADDRESS.filter((name) => textOf(name).endsWith(':0'));
  const isInPeers = peersEntryPattern.test(textOf('peers'));
  if (optionsWithPortZero.length === 0 && !isInPeers) return new Map();
  const port = await freePort();
  const substituted = new Map<string, string>(
    optionsWithPortZero.map((name) => [name, textOf(name).replace(/0$/, String(port))]),
  );
  if (isInPeers) substituted.set('peers', textOf('peers').replace(peersEntryPattern, `$1${port}`));
  return substituted;
}

/** The port is free now, and the operating system will not assign it to another process for a while. */
async function freePort(): Promise<number> {
  const server = createServer();
  const { port } = await listen(server, { port: 0 });
  await once(server.close(), 'close');
  return port;
}
