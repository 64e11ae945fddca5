/**
 * The console's form that restores a key or a folder (a key prefix) to its state at an earlier revision, by writing the
 * old values again. It calls `POST /v1/restore` twice: first as a dry run (`plan: true`) to preview the changes, then,
 * when the user confirms, to apply them. Each response is JSON lines: the affected keys, and totals.
 */
import { useSignal } from '@preact/signals';
import { useEffect } from 'preact/hooks';
import { bytesField, readBytesField, bytesOf, escapeForDisplay } from '../api/bytes.js';
import { author, call, isApiError, errorMessageOf } from '../api/call.js';
import { readAllLines } from '../api/streams.js';
import { Form, Select } from '../ui/controls.js';
import { plural } from '../ui/format.js';
import { useAsyncTask, useLostFocus, useWriter } from '../ui/hooks.js';
import { HelpText, ErrorMessage } from '../ui/text.js';
import type { KeySelector } from './history.js';
import { NoteFields } from './note-fields.js';

/** The summary line of a restore: the number of keys put, deleted and unchanged. */
interface Totals {
  readonly put: number;
  readonly deleted: number;
  readonly same: number;
  /** Keys that are not restored, because their lease has ended. */
  readonly withoutLease?: number;
  /** Keys that are not restored, because their expiry time has passed. */
  readonly expired?: number;
  /** Keys that are left as they are, because their past values were erased. Absent if there are none. */
  readonly erased?: number;
  /** Keys of locks, workers or jobs that differ, but are left as they are. Absent if there are none. */
  readonly system?: number;
}

export interface RestoreResult extends Totals {
  readonly revision: number;
}

const LISTED_KEYS_MAX = 20;
/** The maximum number of keys in one transaction. Fewer fit if the values are large. */
const TXN_KEYS_MAX = 1_024;

interface RestoreFormProps {
  /** The ranges that can be restored. The first is the default. */
  readonly ranges: readonly KeySelector[];
  /** 0 is the empty state before the first write. */
  readonly revision: number;
  readonly onDone: (result: RestoreResult) => void;
}

/** The restore is one transaction if it fits. Otherwise the form warns the user and allows several (`parts: true`). */
export function RestoreForm({ ranges, revision, onDone }: RestoreFormProps) {
  const selectedIndex = useSignal(0);
  const { by, name } = ranges[selectedIndex.value] as KeySelector;
  // The lines of the dry run's response, which list the changes. Null while it is loading.
  const plan = useSignal<readonly object[] | null>(null);

  const successMessage = useSignal('');
  const reason = useSignal('');

  /** True if the change is too large for one transaction. */
  const isTooLarge = useSignal(false);
  const body = {
    ...bytesField(by, name),
    ...(revision === 0 ? { empty: true } : { revision }),
  };
  const { isBusy, errorMessage, run } = useAsyncTask((error) => {
    if (isApiError(error, 'KVD_CONDITION_FALSE'))
      return `${errorMessageOf(error)}. The preview below is new: check it, and restore again.`;
    if (!isApiError(error, 'KVD_TOO_LARGE')) return errorMessageOf(error);
    isTooLarge.value = true;
    return '';
  });
  const writer = useWriter();
  const readPlan = async (signal: AbortSignal): Promise<void> => {
    plan.value = await readAllLines<object>('/v1/restore', {
      method: 'POST',
      body: { ...body, plan: true },
      signal,
    });
  };
  useEffect(() => {
    plan.value = null;
    isTooLarge.value = false;
    run(readPlan);
  }, [selectedIndex.value]);
  const changes = (plan.value ?? []).filter((line) => 'key' in line || 'keyBase64' in line);
  const systemChanges = changes.filter((line) => readBytesField(line, 'key').startsWith('kvd/'));
  const needsSeveralTransactions = isTooLarge.value || changes.length > TXN_KEYS_MAX;
  const restore = async (signal: AbortSignal): Promise<void> => {
    // The dry run returns `ifUnchangedSince`. Sending it back makes the restore fail if the keys have changed since the
    // preview.
    const { ifUnchangedSince } = plan.value?.find((line) => 'ifUnchangedSince' in line) ?? {};
    const request = {
      method: 'POST',
      path: '/v1/restore',
      body: { ...body, ifUnchangedSince, ...(needsSeveralTransactions && { parts: true }) },
      headers: { 'Kvd-Reason': bytesOf(reason.value) },
    } as const;
    // A restore in parts cannot have an Idempotency-Key.
    const sent = needsSeveralTransactions
      ? call(request.path, request)
      : writer.send([request, author.value], request);
    const response = await sent.catch(async (error: unknown) => {
      // The preview may be outdated, and the same request would then be refused for ever. A write that is in doubt has
      // to be repeated as it was.
      const isOutdated = isApiError(error, 'KVD_CONDITION_FALSE') || isApiError(error, 'KVD_COMPACTED');
      if (needsSeveralTransactions || isOutdated) await readPlan(signal);
      throw error;
    });
    const result = (await response.json()) as RestoreResult;
    successMessage.value = `Done: ${describeTotals([result])}.`;
    onDone(result);
  };
  const done = useLostFocus<HTMLParagraphElement>([successMessage.value]);
  if (successMessage.value !== '')
    return (
      <p class="done" ref={done} tabIndex={-1}>
        {successMessage.value}
      </p>
    );
  return (
    <Form class="restore" onSend={() => isBusy.value || run(restore)}>
      {ranges.length >= 2 && (
        <label class="reason">
          <span>Keys to restore. Later changes to them are also undone.</span>
          <Select options={ranges.map(describeRange)} onSelect={(index) => (selectedIndex.value = index)} />
        </label>
      )}
      <ErrorMessage text={errorMessage.value} />
      {plan.value !== null && (
        <>
          <p>
            Restore to {revision === 0 ? 'the empty state' : `revision ${revision}`}:{' '}
            {describeTotals(plan.value)}.
          </p>
          <ul>
            {changes.slice(0, LISTED_KEYS_MAX).map((line) => (
              <li key={readBytesField(line, 'key')}>
                <span class="help">{operationOf(line)}</span> {escapeForDisplay(readBytesField(line, 'key'))}
              </li>
            ))}
          </ul>
          <OtherKeys count={changes.length - LISTED_KEYS_MAX} />
          {systemChanges.length > 0 && (
            <p>
              This changes or deletes {plural(systemChanges.length, 'key')} below kvd/, where jobs and
              journals are stored.
            </p>
          )}
          {needsSeveralTransactions && (
            <p>
              This is too large for one transaction, so it will use several. Other clients may see a partial
              restore in the meantime.
            </p>
          )}
          <NoteFields reason={reason} />
          <button type="submit" class="primary" disabled={changes.length === 0} aria-busy={isBusy.value}>
            {isBusy.value ? 'Restoring…' : 'Restore'}
          </button>
        </>
      )}
    </Form>
  );
}

function describeRange({ by, name }: KeySelector): string {
  if (by === 'key') return escapeForDisplay(name);
  return name === '' ? 'all keys' : `everything in ${escapeForDisplay(name)}`;
}

function describeTotals(lines: readonly object[]): string {
  const totals = lines.find((line): line is Totals => 'put' in line && 'deleted' in line);
  if (totals === undefined) return plural(lines.length, 'change');
  const expired = totals.expired === undefined ? '' : `, ${totals.expired} expired and not restored`;
  const leased =
    totals.withoutLease === undefined ? '' : `, ${totals.withoutLease} skipped because their lease has ended`;
  const erased =
    totals.erased === undefined ? '' : `, ${totals.erased} skipped because their past was erased`;
  const system = totals.system === undefined ? '' : `, ${plural(totals.system, 'system key')} left alone`;
  return `${plural(totals.put, 'key')} put, ${totals.deleted} deleted, ${totals.same} unchanged${expired}${leased}${erased}${system}`;
}

function operationOf(line: object): string {
  const type: unknown = Reflect.get(line, 'type') ?? Reflect.get(line, 'do');
  return type === 'delete' ? 'delete' : 'put';
}

/** The "and N other keys" line below a truncated list. Renders nothing unless `count` is positive. */
export function OtherKeys({ count }: { readonly count: number }) {
  return count > 0 && <HelpText>and {plural(count, 'other key')}</HelpText>;
}
