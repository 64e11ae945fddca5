/** Starts real replicas with the etcd API, and calls them through the JSON gateway. */
import { on, once } from 'node:events';
import { freePorts } from '@kvd/processes';
import type { Test } from 'tap';
import { WebSocket } from 'ws';
import type { DaemonCluster, DaemonClusterOptions } from '../../../../test/support/daemon-cluster.js';
import { postJson } from './http-client.js';

export const base64 = (text: string): string => Buffer.from(text).toString('base64');

interface KeyValueJson {
  readonly key: string;
  readonly mod_revision: string;
}

/** The fields of responses that the tests look at. */
export interface Json {
  readonly header?: { readonly member_id: string; readonly revision: string };
  readonly message?: string;
  readonly kvs?: readonly KeyValueJson[];
  readonly events?: readonly { readonly type?: string; readonly kv: KeyValueJson }[];
  readonly [field: string]: unknown;
}

/** The revision in the header of a response. @throws Error if the response is an error */
export function revisionOf({ header, message }: Json): number {
  if (header === undefined) throw new Error(message);
  return Number(header.revision);
}

export class Member {
  constructor(
    readonly id: number,
    readonly port: number,
  ) {}

  async post(call: string, body: object = {}, token = ''): Promise<Json> {
    const headers = token ? { authorization: token } : {};
    return (await postJson(`http://127.0.0.1:${this.port}/v3/${call}`, body, headers)) as Json;
  }

  /** Returns the revision of the put. */
  async put(key: string, value = '1', more: object = {}): Promise<number> {
    return revisionOf(await this.post('kv/put', { key: base64(key), value: base64(value), ...more }));
  }

  /** Opens a watch stream with one watch. */
  async watch(t: Test, create_request: object, token = ''): Promise<WatchStream> {
    const socket = new WebSocket(`ws://127.0.0.1:${this.port}/v3/watch`, token ? ['Bearer', token] : []);
    t.teardown(() => socket.terminate());
    const messages = on(socket, 'message');
    await once(socket, 'open');
    const send = (request: object): void => socket.send(JSON.stringify(request));
    send({ create_request });
    const next = async (): Promise<Json> =>
      (JSON.parse(String((await messages.next()).value?.[0])) as { result: Json }).result;
    return { send, next };
  }
}

export interface WatchStream {
  send(request: object): void;
  next(): Promise<Json>;
}

/** Starts three replicas with `start`, one of the functions of daemon-cluster.ts. */
export async function startMembers<Cluster extends DaemonCluster>(
  t: Test,
  start: (t: Test, options: DaemonClusterOptions) => Promise<Cluster>,
): Promise<{
  readonly cluster: Cluster;
  readonly members: readonly Member[];
  readonly leader: Member;
  readonly follower: Member;
}> {
  const members = (await freePorts(3)).map((port, i) => new Member(i + 1, port));
  const cluster = await start(t, {
    replicas: 3,
    flagsOf: (id) => ['--etcd', `127.0.0.1:${members[id - 1]?.port}`],
  });
  const leaderId = await cluster.leader();
  const leader = members.find(({ id }) => id === leaderId) as Member;
  return { cluster, members, leader, follower: members.find((member) => member !== leader) as Member };
}

/** Enables authentication. Returns the tokens of root and of a user who may only read the keys under `prefix/`. */
export async function enableAuth(member: Member, prefix: string): Promise<{ root: string; reader: string }> {
  for (const name of ['root', 'reader']) {
    revisionOf(await member.post('auth/user/add', { name, password: 'p' }));
    revisionOf(await member.post('auth/role/add', { name }));
    revisionOf(await member.post('auth/user/grant', { user: name, role: name }));
  }
  const perm = { permType: 'READ', key: base64(`${prefix}/`), range_end: base64(`${prefix}0`) };
  revisionOf(await member.post('auth/role/grant', { name: 'reader', perm }));
  revisionOf(await member.post('auth/enable'));
  const logIn = async (name: string): Promise<string> =>
    String((await member.post('auth/authenticate', { name, password: 'p' })).token);
  return { root: await logIn('root'), reader: await logIn('reader') };
}
