/** The process of the client at one site. It runs the tasks that site-client.ts sends, and responds with their results. */
import net from 'node:net';
import { messageOf } from '@kvd/store-protocol';
import { ClientTasks } from './client-tasks.js';
import type { ClientSettings, TaskRequest, TaskResponse } from './site-client.js';

/**
 * A client learns the replicas' own addresses from the cluster, so endpoints cannot keep it behind the proxies. Instead,
 * this replaces the function with which `ws` opens its sockets.
 */
function routeThroughProxies(proxyPorts: ClientSettings['proxyPorts']): void {
  const connectDirectly = net.connect;
  const connect = (options: net.TcpNetConnectOpts): net.Socket => {
    const port = proxyPorts[options.port];
    if (port === undefined) throw new Error(`there is no proxy for port ${options.port}`);
    return connectDirectly({ ...options, port });
  };
  Object.assign(net, { connect });
}

const { site, endpoints, proxyPorts } = JSON.parse(process.argv[2] ?? '') as ClientSettings;
routeThroughProxies(proxyPorts);
const connected = ClientTasks.connect(site, endpoints);

async function respondTo({ task, args }: TaskRequest): Promise<TaskResponse> {
  try {
    const tasks = await connected;
    return { result: await Reflect.apply(tasks[task], tasks, args) };
  } catch (error) {
    return { error: messageOf(error) };
  }
}

process.on(
  'message',
  (request: TaskRequest) => void respondTo(request).then((response) => process.send?.(response)),
);
process.on('disconnect', () => process.exit());
await connected;
process.send?.({ result: null } satisfies TaskResponse);
