// What the examples share: the command line, and an HTTP server that speaks JSON. It has no authentication, so it listens
// only on loopback.
import { createServer } from 'node:http';
import { json } from 'node:stream/consumers';
import { parseArgs } from 'node:util';
import { ERRORS, KvdError } from 'kvd';

const NUMBERS = ['http', 'id', 'snapshotSlots', 'electionTimeoutMs'];
const STRINGS = ['data', 'peers', 'join', 'listen', 'log'];

/** Returns `http`, the port of the HTTP server, and the options of openLog(). */
export function readFlags() {
  const options = Object.fromEntries([...NUMBERS, ...STRINGS].map((name) => [name, { type: 'string' }]));
  const { values } = parseArgs({ options });
  for (const name of NUMBERS) if (name in values) values[name] = Number(values[name]);
  return { http: 8000, ...values };
}

/** Serves until the log closes. A route gets the request's body, and its Idempotency-Key as the options of submit(). */
export function serve(log, port, ownRoutes) {
  const routes = {
    ...ownRoutes,
    'GET /status': () => log.status(),
    'POST /members/add': ({ id }) => log.addMember(id),
    'POST /members/remove': ({ id }) => log.removeMember(id),
  };
  const server = createServer(async (request, response) => {
    response.setHeader('content-type', 'application/json');
    try {
      if (request.headers.origin) throw new KvdError('KVD_FORBIDDEN', 'web pages may not use this server');
      const route = routes[`${request.method} ${request.url}`];
      if (!route) throw new KvdError('KVD_NOT_FOUND', `the routes are ${Object.keys(routes).join(', ')}`);
      const body = request.method === 'POST' ? await json(request) : undefined;
      const result = await route(body, { id: request.headers['idempotency-key'] });
      response.end(
        JSON.stringify(result ?? null, (_, value) => (typeof value === 'bigint' ? String(value) : value)),
      );
    } catch ({ code, message }) {
      response.writeHead(ERRORS[code]?.httpStatus ?? 400).end(JSON.stringify({ code, message }));
    }
  });
  server.listen(port, '127.0.0.1', () => console.log(`replica ${log.id} serves http://127.0.0.1:${port}`));

  log.on('error', (error) => {
    console.error(error);
    process.exitCode = 1;
  });
  log.on('close', () => server.close().closeAllConnections());
  for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => log.close());
}
