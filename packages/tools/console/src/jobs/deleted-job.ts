/** Finds out whether a job that no longer exists has completed, from the revision that deleted it (JOBS.md, rule J10). */
import { type Bytes, textOf } from '../api/bytes.js';
import { isApiError } from '../api/call.js';
import { type KeyEvent, readHistory } from '../data/history.js';
import { jsonElements, JsonRecord } from './json-record.js';
import { type JobRef, queuePrefix } from './paths.js';

/** False if the job was canceled or dropped, if it never existed, or if the history no longer tells. */
export async function hasCompleted({ queue, id }: JobRef, signal: AbortSignal): Promise<boolean> {
  const lastChange = async (key: Bytes, revision: number) =>
    (await readHistory({ by: 'key', name: queuePrefix(queue) + key }, revision, 1, signal))[0];
  try {
    const deletion = await lastChange(`job/${id}`, 0);
    if (deletion?.events.at(-1)?.value !== null) return false;
    const changeOf = async (key: Bytes): Promise<KeyEvent | undefined> => {
      const change = await lastChange(key, deletion.revision);
      return change?.revision === deletion.revision ? change.events.at(-1) : undefined;
    };
    if ((await changeOf(`done/${id}`)) !== undefined) return true;
    const attempt = JsonRecord.fromBytes((await changeOf(`running/${id}`))?.before ?? '');
    const [worker, place] = [attempt.bytes('worker'), attempt.json('place')];
    if (worker === undefined || place === undefined) return false;
    const completed = await changeOf(`completed/${worker}`);
    return jsonElements(textOf(completed?.value ?? '') ?? '').includes(place);
  } catch (error) {
    if (isApiError(error, 'KVD_COMPACTED')) return false;
    throw error;
  }
}
