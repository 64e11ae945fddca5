/**
 * The health check of the Docker image. `node health.js [PATH]` requests PATH (default: /livez) from the kvd in this
 * container, and exits with 0 if the status is 200. It runs every few seconds, so it loads kvd's option parser only if
 * the port cannot be determined without it.
 */
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import http from 'node:http';

/** Returns the flags of kvd, which is the container's first process or runs under an init (docker run --init). */
function readKvdFlags(): string[] {
  const args = readFileSync('/proc/1/cmdline', 'utf8').split('\0').slice(0, -1);
  const at = args.findIndex((word) => /(^|\/)kvd$/.test(word));
  return at < 0 ? [] : args.slice(at + 1);
}

/** Returns the port if KVD_LISTEN alone determines it, or null if the option parser is needed. */
function portFromEnvironment(flags: readonly string[]): string | null {
  const isOverridden =
    flags.some((flag) => /^--(listen|config|tls)/.test(flag)) ||
    Object.keys(process.env).some((name) => /^KVD_(CONFIG|TLS)/.test(name));
  const [, port = null] = /^0\.0\.0\.0:(\d+)$/.exec(process.env.KVD_LISTEN ?? '') ?? [];
  return isOverridden ? null : port;
}

async function get(port: string, path: string): Promise<{ readonly status: number; readonly text: string }> {
  // Under NODE_USE_ENV_PROXY, the global agent would send the request to HTTP_PROXY.
  const request = http.get({ host: '127.0.0.1', port, path, timeout: 2_500, agent: false });
  request.on('timeout', () => request.destroy(new Error('the request timed out')));
  const [response] = (await once(request, 'response')) as [http.IncomingMessage];
  response.setEncoding('utf8');
  let text = '';
  for await (const part of response) text += String(part);
  return { status: response.statusCode ?? 0, text };
}

const [path = '/livez'] = process.argv.slice(2);
try {
  const flags = readKvdFlags();
  const port = portFromEnvironment(flags);
  const { status, text } =
    port === null
      ? await (await import('./process/health-by-options.js')).requestHealth(flags, path)
      : await get(port, path);
  process.stdout.write(text);
  process.exitCode = status === 200 ? 0 : 1;
} catch (error) {
  process.stdout.write(`${error instanceof Error ? error.message : String(error)}\n`);
  process.exitCode = 1;
}
