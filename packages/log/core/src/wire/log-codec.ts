/**
 * The encoding of ballots, configurations and log entries, both on the wire and on disk. They are MessagePack arrays,
 * and the assigned numbers never change:
 *
 *     member              [replicaId, incarnation, role, address]          role: 0 voter, 1 learner, 2 witness
 *                         [replicaId, incarnation, 1, address, role to be promoted to, replaced id or 0]
 *     configuration       [clusterId, alpha, replaces, [member, …], acceptQuorum]
 *                         followed by the cluster version, if that is 1 or higher, and by the placement, if any
 *     placement           [[[replicaId, site], …], [preferred site, …]]
 *
 * Invalid input is rejected with KVD_BAD_FRAME. Decoded byte arrays are views on the input.
 */
import { crc32 } from 'node:zlib';
import type {
  Ballot,
  Configuration,
  ConfigurationAt,
  SlotEntry,
  Member,
  MemberRole,
  Placement,
  Value,
} from '@kvd/paxos';
import {
  ADDRESS_BYTES_MAX,
  ALPHA_MAX,
  bin,
  bool,
  type Codec,
  codec,
  decodeAs,
  encodeAs,
  fields,
  identifier,
  CLUSTER_VERSION,
  list,
  MEMBERS_MAX,
  memoized,
  type MsgpackReader,
  type MsgpackWriter,
  record,
  REPLICA_ID_MAX,
  SITE_BYTES_MAX,
  str,
  uint,
  Union,
  stringEnum,
} from '@kvd/protocol';
import { BATCH_ENCODED_BYTES_MAX } from './batch.js';

/**
 * A configuration (the set of members) takes effect `alpha` slots after the slot in which it is chosen. So a list needs
 * at most one configuration for each of the last alpha slots, plus the one in effect before them.
 */
export const CONFIGURATIONS_MAX = ALPHA_MAX + 1;

const ENTRY_OVERHEAD_BYTES = 128;

const replicaId = uint('replica id', REPLICA_ID_MAX);
const incarnation = identifier('incarnation');
const role = stringEnum<MemberRole>('role', ['voter', 'learner', 'witness']);

/** Nearly all messages and entries carry the same ballot. Decoding it to the same object also makes comparing it cheap. */
export const ballotCodec: Codec<Ballot> = memoized(
  record<Ballot>('ballot', { counter: uint('ballot counter'), replicaId, incarnation }),
);

/** The fields that every member has. A learner that awaits promotion has two more (`writeMember()`). */
const plainMember = fields<Omit<Member, 'promoteTo' | 'replaces'>>({
  replicaId,
  incarnation,
  role,
  address: str('address', ADDRESS_BYTES_MAX),
});
const memberCodec: Codec<Member> = codec(writeMember, readMember);
const memberList = list('members', MEMBERS_MAX, memberCodec);

/** The fields that every configuration has. The optional ones follow: `level`, the cluster version, and `placement`. */
const plainConfiguration = fields<Omit<Configuration, 'level' | 'placement'>>({
  clusterId: identifier('cluster id'),
  alpha: uint('alpha', ALPHA_MAX),
  // The slot of the previous configuration, or 0 in the initial one.
  replaces: uint('replaced slot'),
  members: codec(
    (out, members) => memberList.write(out, members),
    (reader) => {
      const members = memberList.read(reader);
      if (members.length === 0) reader.refuse('a configuration must have at least one member');
      requireAscending(
        reader,
        'members',
        members.map((member) => member.replicaId),
      );
      return members;
    },
  ),
  // The number of votes needed to choose a value. 0 means a majority.
  acceptQuorum: uint('accept quorum', MEMBERS_MAX),
});
const site = str('site', SITE_BYTES_MAX);
const placementCodec: Codec<Placement> = record('placement', {
  sites: list('sites', MEMBERS_MAX, record('site of a member', { replicaId, site })),
  preferredSites: list('preferred sites', MEMBERS_MAX, site),
});
export const configurationCodec: Codec<Configuration> = codec(writeConfiguration, readConfiguration);
const configurationList = list<ConfigurationAt>(
  'configurations',
  CONFIGURATIONS_MAX,
  record('configuration at a slot', { slot: uint('slot'), configuration: configurationCodec }),
);

/** Ascending by slot, at most CONFIGURATIONS_MAX. */
export const configurationsCodec: Codec<readonly ConfigurationAt[]> = codec(
  (out, configurations) => configurationList.write(out, configurations),
  (reader) => {
    const configurations = configurationList.read(reader);
    requireAscending(
      reader,
      'configurations: slot',
      configurations.map(({ slot }) => slot),
    );
    return configurations;
  },
);

/** What a slot holds. */
export const valueCodec = new Union<Value>('value', {
  noop: [1, {}],
  batch: [2, { bytes: bin('batch', BATCH_ENCODED_BYTES_MAX) }],
  configuration: [3, { configuration: configurationCodec }],
});

export const slotEntryCodec: Codec<SlotEntry> = record('log entry', {
  slot: uint('slot'),
  ballot: ballotCodec,
  value: valueCodec,
  chosen: bool('chosen'),
});

/** About how many bytes a message with this value takes. */
export function valueBytesHint(value: Value): number {
  return (value.type === 'batch' ? value.bytes.length : 0) + ENTRY_OVERHEAD_BYTES;
}

/** Reading a smaller batch again costs less than remembering its checksum. */
const REMEMBERED_BYTES_MIN = 2048;
const checksums = new WeakMap<Uint8Array, number>();

/**
 * The same on every replica, whatever the ballot at which it has stored the value. The write-ahead log and the state's
 * hash chain both need it, and a large batch is read only for the first of them.
 */
export function checksumOfValue(value: Value): number {
  if (value.type !== 'batch') return crc32(encodeAs(valueCodec, value));
  const { bytes } = value;
  if (bytes.length < REMEMBERED_BYTES_MIN) return crc32(bytes);
  const checksum = checksums.get(bytes) ?? crc32(bytes);
  checksums.set(bytes, checksum);
  return checksum;
}

export function encodeConfigurations(configurations: readonly ConfigurationAt[]): Uint8Array {
  return encodeAs(configurationsCodec, configurations);
}

export function decodeConfigurations(bytes: Uint8Array): readonly ConfigurationAt[] {
  return decodeAs(configurationsCodec, bytes, 'configurations');
}

export function encodeSlotEntry(entry: SlotEntry): Uint8Array {
  return encodeAs(slotEntryCodec, entry, valueBytesHint(entry.value));
}

export function decodeSlotEntry(bytes: Uint8Array): SlotEntry {
  return decodeAs(slotEntryCodec, bytes, 'log entry');
}

function writeMember(out: MsgpackWriter, member: Member): void {
  const { promoteTo, replaces = 0 } = member;
  out.array(plainMember.width + (promoteTo === undefined ? 0 : 2));
  plainMember.write(out, member);
  if (promoteTo === undefined) return;
  role.write(out, promoteTo);
  out.uint(replaces);
}

function readMember(reader: MsgpackReader): Member {
  const { width } = plainMember;
  const length = reader.readArrayHeader(width + 2, 'member');
  if (length !== width && length !== width + 2)
    reader.refuse(`invalid member: expected ${width} or ${width + 2} fields, got ${length}`);
  const member = plainMember.read(reader);
  if (length === width) return member;
  const promoteTo = role.read(reader);
  if (member.role !== 'learner' || promoteTo === 'learner')
    return reader.refuse('invalid promotion: only a learner can be promoted, and only to voter or witness');
  const replaces = reader.readUint('replaced id', REPLICA_ID_MAX);
  return { ...member, promoteTo, ...(replaces > 0 && { replaces }) };
}

function writeConfiguration(out: MsgpackWriter, configuration: Configuration): void {
  const { level = 0, placement } = configuration;
  // No replica could decode this, so it must not reach a log.
  if (level === 0 && placement !== undefined) throw new Error('a placement requires a cluster version');
  out.array(plainConfiguration.width + (level === 0 ? 0 : 1) + (placement === undefined ? 0 : 1));
  plainConfiguration.write(out, configuration);
  if (level > 0) out.uint(level);
  if (placement !== undefined) placementCodec.write(out, placement);
}

/**
 * Rejects a configuration whose cluster version is above CLUSTER_VERSION. So a replica that does not support a cluster
 * version stops before the slot that raises it, and learns nothing after it.
 */
function readConfiguration(reader: MsgpackReader): Configuration {
  const { width } = plainConfiguration;
  const length = reader.readArrayHeader(width + 2, 'configuration');
  if (length < width)
    reader.refuse(`invalid configuration: expected ${width} to ${width + 2} fields, got ${length}`);
  const configuration = plainConfiguration.read(reader);
  if (configuration.alpha === 0) reader.refuse('alpha must be at least 1');
  if (configuration.acceptQuorum > configuration.members.length)
    reader.refuse(`an accept quorum of ${configuration.acceptQuorum} exceeds the number of members`);
  if (length === width) return configuration;
  const level = reader.readUint('level');
  if (level === 0 || level > CLUSTER_VERSION)
    reader.refuse(`unsupported cluster version ${level}: this release supports 1 to ${CLUSTER_VERSION}`);
  if (length === width + 1) return { ...configuration, level };
  return { ...configuration, level, placement: placementCodec.read(reader) };
}

function requireAscending(reader: MsgpackReader, what: string, numbers: readonly number[]): void {
  let last = 0;
  for (const number of numbers) {
    if (number <= last) reader.refuse(`${what} ${number} after ${last}, not ascending`);
    last = number;
  }
}
