/**
 * The JSON encoding of erasures, over HTTP and in `kvctl erasures -o json`. A restore reads the same form back, from
 * the file of `--erasures`:
 *
 *     {"id":1,"revision":42,"prefix":"patient/17/","erased":3,"time":"…","reason":"…","cluster":"…"}
 *
 * The target is `key`, `prefix` (or `keyBase64`, `prefixBase64`), `queue` with `job`, or `journal` with `index`.
 */
import { type ClusterId, encodeAs, JsonObject, rejectField } from '@kvd/protocol';
import { bytesField, type JsonFields } from '../json/entry-json.js';
import { timeJson } from '../json/json.js';
import { erasureTargetCodec } from './erasure-codec.js';
import type { Erasure, ErasureTarget } from './erasures.js';

/** An erasure that was read from JSON. */
export interface ExportedErasure extends Erasure {
  /** The cluster to which `id` and `revision` refer. Null if the JSON does not say. */
  readonly cluster: ClusterId | null;
}

export function erasureTargetJson(target: ErasureTarget): JsonFields {
  switch (target.type) {
    case 'key':
      return bytesField('key', target.key);
    case 'prefix':
      return bytesField('prefix', target.prefix);
    case 'job':
      return { queue: target.queue, job: target.id };
    case 'journal-entry':
      return { journal: target.journal, index: target.index };
  }
}

/** `completed` is left out until all members have purged their files, and `principal` and `reason` if they are empty. */
export function erasureJson(erasure: Erasure, cluster: ClusterId | null = null): JsonFields {
  const { id, revision, target, erased, principal, reason, wallMs, completedMs } = erasure;
  return {
    id,
    revision,
    ...erasureTargetJson(target),
    erased,
    time: timeJson(wallMs),
    ...(principal !== '' && { principal }),
    ...(reason !== '' && { reason }),
    ...(completedMs !== null && { completed: timeJson(completedMs) }),
    ...(cluster !== null && { cluster }),
  };
}

/**
 * Reads what erasureJson() returns. Other fields, such as the report on the members' progress, are ignored.
 * @param path Names the erasure in error messages, as in `line 3`
 * @throws KvdError KVD_BAD_REQUEST, KVD_TOO_LARGE
 */
export function readErasure(json: unknown, path = 'erasure'): ExportedErasure {
  const object = new JsonObject(json, path, `${path}: `);
  return {
    id: readPositive(object, 'id'),
    revision: readPositive(object, 'revision'),
    target: readErasureTarget(object),
    erased: object.nonNegativeInteger('erased'),
    principal: object.has('principal') ? readText(object, 'principal') : '',
    reason: object.has('reason') ? readText(object, 'reason') : '',
    wallMs: readTime(object, 'time'),
    completedMs: object.has('completed') ? readTime(object, 'completed') : null,
    cluster: object.has('cluster') ? readClusterId(object) : null,
  };
}

/**
 * Consumes the fields of exactly one target.
 * @throws KvdError KVD_BAD_REQUEST, KVD_TOO_LARGE
 */
export function readErasureTarget(object: JsonObject): ErasureTarget {
  const targets = new Map<string, ErasureTarget>();
  if (object.hasBytes('key')) targets.set('key', { type: 'key', key: object.bytes('key') });
  if (object.hasBytes('prefix')) targets.set('prefix', { type: 'prefix', prefix: object.bytes('prefix') });
  if (object.has('queue') || object.has('job'))
    targets.set('job', { type: 'job', queue: readText(object, 'queue'), id: readText(object, 'job') });
  if (object.has('journal') || object.has('index')) {
    const journal = readText(object, 'journal');
    targets.set('journal', { type: 'journal-entry', journal, index: readPositive(object, 'index') });
  }
  const [first] = targets;
  if (first === undefined || targets.size > 1)
    return rejectField(
      object.path,
      'must have exactly one of: key, prefix, queue with job, journal with index',
    );
  const [name, target] = first;
  object.validate(name, () => encodeAs(erasureTargetCodec, target));
  return target;
}

function readText(object: JsonObject, name: string): string {
  const text = object.take(name);
  if (typeof text === 'string') return text;
  return rejectField(object.pathOf(name), object.has(name) ? 'must be a string' : 'is missing');
}

function readPositive(object: JsonObject, name: string): number {
  const number = object.nonNegativeInteger(name);
  return number > 0 ? number : rejectField(object.pathOf(name), 'must be at least 1');
}

function readTime(object: JsonObject, name: string): number {
  const ms = Date.parse(readText(object, name));
  return ms >= 0 ? ms : rejectField(object.pathOf(name), 'must be a time in ISO 8601 format');
}

function readClusterId(object: JsonObject): ClusterId {
  const id = readText(object, 'cluster');
  return /^[0-9a-f]{32}$/.test(id) ? id : rejectField(object.pathOf('cluster'), 'must be 32 hex digits');
}
