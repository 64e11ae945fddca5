/** Resolves port 0 in the replica's own address to a free port. This happens before the options are parsed. */
import { once } from 'node:events';
import { createServer } from 'node:net';
import { listen } from '../network/listen.js';

/** The options that name the replica's own address. */
const OWN_ADDRESS = ['listen', 'advertise'] as const;

interface Given {
  readonly value: unknown;
}

/**
 * Finds the options that give this replica port 0, and returns them by name with a free port substituted. All get the
 * same port.
 */
export async function withFreePort(
  givenAs: (name: string) => Given | undefined,
): Promise<ReadonlyMap<string, string>> {
  const textOf = (name: string): string => {
    const value = givenAs(name)?.value;
    return typeof value === 'string' ? value : '';
  };
  const inList = new RegExp(`((?:^|,)\\s*${Number(givenAs('id')?.value)}=[^,]*:)0(?=[,/]|$)`);
  const own = OWN_ADDRESS.filter((name) => textOf(name).endsWith(':0'));
  const isInList = inList.test(textOf('peers'));
  if (own.length === 0 && !isInList) return new Map();
  const port = await freePort();
  const found = new Map<string, string>(own.map((name) => [name, textOf(name).replace(/0$/, String(port))]));
  if (isInList) found.set('peers', textOf('peers').replace(inList, `$1${port}`));
  return found;
}

/** The port is free now, and the operating system will not assign it to another process for a while. */
async function freePort(): Promise<number> {
  const server = createServer();
  const { port } = await listen(server, { port: 0 });
  await once(server.close(), 'close');
  return port;
}
