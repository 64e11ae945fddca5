/**
 * The binary encoding of erasures. A target is part of a command in the log, so its type numbers never change, and
 * neither do the messages that reject one.
 */
import {
  codec,
  type Codec,
  encodeAs,
  type Fields,
  KvdError,
  list,
  MEMBERS_MAX,
  message,
  MESSAGE_TEXT_BYTES_MAX,
  optional,
  record,
  str,
  uint,
  Union,
  type Variants,
} from '@kvd/protocol';
import { checkSize, keyCodec } from '../commands/command-fields.js';
import { journalName, nameCodec } from '../journal/journals.js';
import { ERASURES_PAGE_MAX, KEY_BYTES_MAX, PRINCIPAL_BYTES_MAX, REASON_BYTES_MAX } from '../limits.js';
import { bounded, jobId } from '../operations/enqueue.js';
import type { Erasure, ErasuresPage, ErasureTarget, PurgeProgress } from './erasures.js';
import { omitsSystemKeys, unscopedTarget } from './unscoped-prefix.js';

/** The most quarantined directories that a response names for one member. */
const QUARANTINED_MAX = 1_000;

/** @throws KvdError KVD_BAD_REQUEST, KVD_TOO_LARGE: no erasure may have this prefix */
export function checkErasurePrefix(bytes: Uint8Array): void {
  if (bytes.length === 0)
    throw new KvdError('KVD_BAD_REQUEST', 'an empty prefix would erase every key, and is not allowed');
  checkSize('prefix', bytes, KEY_BYTES_MAX);
}

const prefix: Codec<Uint8Array> = codec(
  (out, bytes) => {
    checkErasurePrefix(bytes);
    out.bin(bytes);
  },
  (reader) => {
    const bytes = reader.readBin('prefix', KEY_BYTES_MAX);
    checkErasurePrefix(bytes);
    return bytes;
  },
);

const TARGETS: Variants<ErasureTarget> = {
  key: [1, { key: keyCodec }],
  prefix: [2, { prefix }],
  job: [3, { queue: nameCodec('queue'), id: jobId }],
  'journal-entry': [4, { journal: journalName, index: bounded('index', 1, Number.MAX_SAFE_INTEGER) }],
};

export const erasureTargetCodec: Codec<ErasureTarget> = new Union<ErasureTarget>('erasure target', TARGETS);

const storedTargets = new Union<
  ErasureTarget | { readonly type: 'scoped-prefix'; readonly prefix: Uint8Array }
>('erasure target', { ...TARGETS, 'scoped-prefix': [5, { prefix }] });

/** A target on disk. There, type 2 covers every key with the prefix, as it always has. Clients never receive type 5. */
export const storedErasureTargetCodec: Codec<ErasureTarget> = codec<ErasureTarget>(
  (out, target) => {
    const isScoped = target.type === 'prefix' && omitsSystemKeys(target);
    storedTargets.write(out, isScoped ? { type: 'scoped-prefix', prefix: target.prefix } : target);
  },
  (reader) => {
    const target = storedTargets.read(reader);
    return target.type === 'scoped-prefix'
      ? { type: 'prefix', prefix: target.prefix }
      : unscopedTarget(target);
  },
);

export const erasureIdCodec: Codec<number> = uint('erasure id');

const ERASURE_FIELDS = {
  id: erasureIdCodec,
  revision: uint('revision'),
  target: erasureTargetCodec,
  erased: uint('erased'),
  principal: str('principal', PRINCIPAL_BYTES_MAX),
  reason: str('reason', REASON_BYTES_MAX),
  wallMs: uint('wall time'),
  completedMs: optional(uint('time of completion')),
};

/** An erasure on disk. */
export const erasureFields: Fields<Erasure> = { ...ERASURE_FIELDS, target: storedErasureTargetCodec };
export const erasureCodec: Codec<Erasure> = record<Erasure>('erasure', erasureFields);

/** Stands for the id, the revision, the count and the times of a record. */
const RECORD_NUMBERS_BYTES = 32;

/** What the record of an erasure counts toward quotas and limits. Apply uses it, so it must never change. */
export function erasureRecordBytes({
  target,
  principal,
  reason,
}: Pick<Erasure, 'target' | 'principal' | 'reason'>): number {
  return (
    RECORD_NUMBERS_BYTES + encodeAs(erasureTargetCodec, target).length + Buffer.byteLength(principal + reason)
  );
}

const directories = list('directories', QUARANTINED_MAX, message('directory', MESSAGE_TEXT_BYTES_MAX));

const purgeProgress = record<PurgeProgress>('purge progress', {
  id: uint('replica id'),
  purgedThrough: optional(erasureIdCodec),
  waitingFor: message('waiting for', MESSAGE_TEXT_BYTES_MAX),
  quarantined: {
    ...directories,
    write: (out, names) => directories.write(out, names.slice(0, QUARANTINED_MAX)),
  },
});

export const erasuresPageCodec: Codec<ErasuresPage> = record<ErasuresPage>('page of erasures', {
  erasures: list('erasures', ERASURES_PAGE_MAX, record<Erasure>('erasure', ERASURE_FIELDS)),
  next: optional(erasureIdCodec),
  members: list('members', MEMBERS_MAX, purgeProgress),
});
