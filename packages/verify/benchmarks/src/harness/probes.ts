/** Health and status requests to members, over HTTP or a line-based TCP protocol. */
import { connect } from 'node:net';

const TIMEOUT_MS = 5_000;

/** @throws Error if the status is not 2xx */
export async function fetchText(url: string, options: RequestInit = {}): Promise<string> {
  const response = await fetch(url, { signal: AbortSignal.timeout(TIMEOUT_MS), ...options });
  const text = await response.text();
  if (!response.ok) throw new Error(`${url}: ${response.status} ${text}`);
  return text;
}

export async function fetchJson<T>(url: string, options?: RequestInit): Promise<T> {
  return JSON.parse(await fetchText(url, options)) as T;
}

/** Resolves with true if the status is 2xx. Otherwise it rejects, so that the reason can be reported. */
export async function isHealthy(url: string): Promise<true> {
  await fetchText(url);
  return true;
}

/** Sends `line`, and returns what the server sends until it closes the connection or sends `terminator`. */
export function sendLine(port: number, line: string, terminator?: string): Promise<string> {
  return new Promise((resolve, reject) => {
    let response = '';
    const socket = connect(port, '127.0.0.1', () => socket.write(line));
    socket.setTimeout(TIMEOUT_MS, () => socket.destroy(new Error(`no response from port ${port}`)));
    socket.on('data', (bytes) => {
      response += bytes.toString();
      if (terminator !== undefined && response.includes(terminator)) socket.end();
    });
    socket.on('error', reject);
    socket.on('close', () => resolve(response));
  });
}
