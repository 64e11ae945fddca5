/**
 * Implements etcd's Cluster service (etcdserverpb/rpc.proto) on top of kvd's membership changes. Each method is
 * declared as `unary(gRPC name, JSON path, request type, response type, handler)`.
 *
 * Member ids are replica ids. A new kvd replica announces its own id and address, and then appears in the `waiting`
 * list of the leader's report until it is added. So a member is added after it has started, whereas etcd adds it
 * before.
 */
import type { MemberReport, MembersReport } from '@kvd/store-protocol';
import { ById, response } from '../codec/kv-messages.js';
import {
  bool,
  define,
  type DraftOf,
  int64,
  type Int64,
  message,
  messages,
  string,
  strings,
} from '../codec/message.js';
import type { Caller } from '../ports.js';
import { catchUp, checkAdmin, requestMembers } from './admin-requests.js';
import { unary } from './method.js';
import { CODE, status, StatusError } from './status.js';

/** The member fields common to a replica's status and the leader's report. */
type MemberSummary = Pick<MemberReport, 'id' | 'address' | 'role'>;

const Member = define({
  ID: int64(1),
  name: string(2),
  peerURLs: strings(3),
  clientURLs: strings(4),
  isLearner: bool(5),
});
const Members = response({ members: messages(2, Member) });

export const CLUSTER = [
  unary(
    'etcdserverpb.Cluster/MemberList',
    '/v3/cluster/member/list',
    define({ linearizable: bool(1) }),
    Members,
    async (caller, { linearizable }) => {
      if (linearizable) await catchUp(caller);
      return { members: membersOf(caller) };
    },
  ),
  unary(
    'etcdserverpb.Cluster/MemberAdd',
    '/v3/cluster/member/add',
    define({ peerURLs: strings(1), isLearner: bool(2) }),
    response({ member: message(2, Member), members: messages(3, Member) }),
    async (caller, { peerURLs, isLearner }) => {
      const addresses = peerURLs.map(addressIn);
      const matchesPeerUrl = ({ address }: Pick<MemberSummary, 'address'>): boolean =>
        addresses.includes(address);
      const report = await requestMembers(caller, null);
      if (report.members.some(matchesPeerUrl)) throw status('peerUrlExists');
      const replicaId = report.waiting.find(matchesPeerUrl)?.id;
      if (replicaId === undefined)
        throw new StatusError(CODE.failedPrecondition, memberAddInstructions(addresses, report));
      // `promote` makes the new member a voter once it has caught up. `replaces: 0` means that no member leaves.
      const added = await requestMembers(caller, {
        type: 'add',
        replicaId,
        promote: !isLearner,
        replaces: 0,
      });
      const members = membersOf(caller, added.members);
      return { member: members.find(({ ID }) => ID === replicaId), members };
    },
  ),
  unary(
    'etcdserverpb.Cluster/MemberUpdate',
    '/v3/cluster/member/update',
    define({ ID: int64(1), peerURLs: strings(2) }),
    Members,
    async (caller, { ID, peerURLs }) => {
      await checkAdmin(caller);
      const { id, address } = await memberOf(caller, ID);
      const addresses = peerURLs.map(addressIn);
      // An address cannot be changed through this API, so only an update that changes nothing succeeds.
      if (addresses.includes(address)) return { members: membersOf(caller) };
      const advice = `start replica ${id} again, on its directory, with --advertise ${addresses[0] ?? 'HOST:PORT'}`;
      throw new StatusError(CODE.failedPrecondition, `a replica advertises its own address: ${advice}`);
    },
  ),
  unary(
    'etcdserverpb.Cluster/MemberRemove',
    '/v3/cluster/member/remove',
    ById,
    Members,
    async (caller, { ID }) => {
      const { id } = await memberOf(caller, ID);
      await requestMembers(caller, { type: 'remove', replicaId: id });
      return { members: membersOf(caller).filter((member) => member.ID !== id) };
    },
  ),
  unary(
    'etcdserverpb.Cluster/MemberPromote',
    '/v3/cluster/member/promote',
    ById,
    Members,
    async (caller, { ID }) => {
      const { id, role } = await memberOf(caller, ID);
      if (role !== 'learner') throw status('memberNotLearner');
      await requestMembers(caller, { type: 'promote', replicaId: id });
      return { members: membersOf(caller) };
    },
  ),
];

/** HOST:PORT of a URL. */
function addressIn(url: string): string {
  return url.replace(/^\w+:\/\/|\/+$/g, '');
}

function memberAddInstructions(
  [address = 'HOST:PORT']: readonly string[],
  { members, waiting }: MembersReport,
): string {
  const problem = `no replica at ${address} is waiting to be added`;
  const [other] = waiting;
  if (other !== undefined)
    return `${problem}, but replica ${other.id} is waiting at ${other.address}: kvctl member add ${other.id}`;
  const seedPeers = members.map((member) => member.address).join(',');
  return `${problem}: start it with an unused ID, kvd --id ID --join ${seedPeers} --listen ${address} --data DIRECTORY, and then repeat this, or: kvctl member add ID`;
}

function membersOf(
  { ports }: Caller,
  members: readonly MemberSummary[] = ports.replica.status().members,
): DraftOf<typeof Member>[] {
  return members.map(({ id, address, role }) => ({
    ID: id,
    name: `replica-${id}`,
    peerURLs: [ports.peerUrlOf(address)],
    clientURLs: ports.clientUrlsOf(id),
    isLearner: role === 'learner',
  }));
}

/** @throws StatusError when there is no such member */
async function memberOf(caller: Caller, id: Int64): Promise<MemberSummary> {
  await catchUp(caller);
  const member = caller.ports.replica.status().members.find((each) => each.id === id);
  if (member === undefined) throw status('memberNotFound');
  return member;
}
