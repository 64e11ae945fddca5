/** HTTP/1.1 requests for the tests. They use node:http, because fetch() takes several times as much CPU time. */
import { randomBytes } from 'node:crypto';
import { type IncomingMessage, request } from 'node:http';
import { text } from 'node:stream/consumers';
import { TOKEN_PREFIX, tokenHeaders, tokenIdOf } from '@kvd/store-protocol';

type Headers = Readonly<Record<string, string>>;

/** Sends a POST if there is a body, and otherwise a GET. Resolves when the headers of the response have arrived. */
export function send(url: string, body?: object | string, headers: Headers = {}): Promise<IncomingMessage> {
  return new Promise((resolve, reject) => {
    request(url, { method: body === undefined ? 'GET' : 'POST', headers }, resolve)
      .on('error', reject)
      .end(typeof body === 'object' ? JSON.stringify(body) : body);
  });
}

export async function getText(url: string): Promise<string> {
  return text(await send(url));
}

export async function postJson(url: string, body: object | string, headers: Headers = {}): Promise<unknown> {
  return JSON.parse(await text(await send(url, body, headers)));
}

/**
 * Issues a token as `kvctl auth enable` and `kvctl token create` do, and returns its secret.
 * @param address HOST:PORT of a replica's native API
 */
export async function issueToken(
  address: string,
  action: 'enable' | 'create',
  fields: object,
  adminToken = '',
): Promise<string> {
  const token = `${TOKEN_PREFIX}${randomBytes(32).toString('base64url')}`;
  const change = { [action]: { ...fields, id: tokenIdOf(token) } };
  const response = await send(`http://${address}/v1/auth`, change, tokenHeaders(adminToken));
  const body = await text(response);
  if (response.statusCode !== 200) throw new Error(body);
  return token;
}
