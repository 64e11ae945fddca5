/** The first items on a client's connection, which the clients of the store and those of `kvd/log` share. */
import { ADDRESS_BYTES_MAX, CLIENT_NAME_BYTES_MAX, MEMBERS_MAX, REPLICA_ID_MAX } from '../limits.js';
import type { ClusterId, ReplicaId } from '../membership/identifiers.js';
import type { MemberReport } from '../membership/members.js';
import { SITE_BYTES_MAX } from '../membership/sites.js';
import { bool, type Codec, codec, fields, list, record, str, stringEnum, uint } from '../msgpack/codec.js';
import { ID_OR_NONE, packed } from '../msgpack/packed.js';

/** The first item that a client sends on a connection. */
export interface ClientHello {
  readonly type: 'client-hello';
  readonly protocolVersion: number;
  /** The cluster that the replica must belong to. Empty: any. */
  readonly clusterId: ClusterId;
  /** The client's name in the replica's logs. */
  readonly name: string;
}

/** The replica's view of the cluster. Sent again whenever the leader or the membership changes. */
export interface Welcome {
  readonly type: 'welcome';
  readonly protocolVersion: number;
  readonly clusterId: ClusterId;
  readonly replicaId: ReplicaId;
  /** 0: the leader is not known. */
  readonly leaderId: ReplicaId;
  readonly members: readonly WelcomeMember[];
  /** True if the replica's state is far behind the leader's. */
  readonly isCatchingUp?: boolean;
}

export interface WelcomeMember {
  readonly id: ReplicaId;
  readonly address: string;
  readonly role?: MemberReport['role'];
  /** Empty if the member has no site. */
  readonly site?: string;
}

/**
 * The fields of a hello and of a welcome after the protocol version. The last argument of packed() is a schema written
 * as an example: a number is the maximum allowed, and '' stands for text.
 */
export const clientHelloFields = packed('client-hello', CLIENT_NAME_BYTES_MAX, {
  clusterId: ID_OR_NONE,
  name: '',
});
const welcomeHead = packed('welcome', 0, {
  clusterId: ID_OR_NONE,
  replicaId: REPLICA_ID_MAX,
  leaderId: REPLICA_ID_MAX,
});
const welcomeTail = fields({
  members: list(
    'members',
    MEMBERS_MAX,
    record('member', {
      id: uint('replica id', REPLICA_ID_MAX),
      address: str('address', ADDRESS_BYTES_MAX),
      role: stringEnum<MemberReport['role']>('role', ['voter', 'learner', 'witness']),
      site: str('site', SITE_BYTES_MAX),
    }),
  ),
  isCatchingUp: bool('catching up'),
});
export const welcomeFields: Codec<Omit<Welcome, 'type' | 'protocolVersion'>> = codec(
  (out, welcome) => {
    welcomeHead.write(out, welcome);
    const members = welcome.members.map(({ id, address, role = 'voter', site = '' }) => ({
      id,
      address,
      role,
      site,
    }));
    welcomeTail.write(out, { members, isCatchingUp: welcome.isCatchingUp ?? false });
  },
  (reader) => ({ ...welcomeHead.read(reader), ...welcomeTail.read(reader) }),
  welcomeHead.width + welcomeTail.width,
);
