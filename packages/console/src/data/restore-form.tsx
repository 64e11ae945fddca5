/** The form that restores keys to an earlier revision (`POST /v1/restore`). */
import { useSignal } from '@preact/signals';
import { useEffect } from 'preact/hooks';
import { bytesField, bytesIn, bytesOf, shown } from '../api/bytes.js';
import { isRefusal, errorMessageOf } from '../api/call.js';
import { allLines } from '../api/streams.js';
import { Form, Select } from '../ui/controls.js';
import { plural } from '../ui/format.js';
import { useAsyncTask } from '../ui/hooks.js';
import { Help, Problem } from '../ui/text.js';
import type { Range } from './history.js';
import { NoteFields } from './note-fields.js';

interface Totals {
  readonly put: number;
  readonly deleted: number;
  readonly same: number;
}

const LISTED = 20;
/** The maximum number of keys in one transaction. Fewer fit if the values are large. */
const TXN_KEYS_MAX = 1_024;

interface RestoreFormProps {
  /** The ranges that can be restored. The first is the default. */
  readonly ranges: readonly Range[];
  readonly revision: number;
  readonly onDone: () => void;
}

/**
 * Restores a key or folder to an earlier revision. It previews the changes first, then applies them in one transaction.
 */
export function RestoreForm({ ranges, revision, onDone }: RestoreFormProps) {
  const chosen = useSignal(0);
  const { by, name } = ranges[chosen.value] as Range;
  const plan = useSignal<readonly object[] | null>(null);

  const done = useSignal('');
  const reason = useSignal('');

  /** True if the change is too large for one transaction. */
  const isLarge = useSignal(false);
  const body = {
    ...bytesField(by, name),
    revision,
  };
  const { isBusy, problem, run } = useAsyncTask((error) => {
    if (isRefusal(error, 404)) return 'The version of this replica does not support restoring keys.';
    if (!isRefusal(error, 'KVD_TOO_LARGE')) return errorMessageOf(error);
    isLarge.value = true;
    return '';
  });
  useEffect(() => {
    plan.value = null;
    isLarge.value = false;
    run(async (signal) => {
      plan.value = await allLines<object>('/v1/restore', {
        method: 'POST',
        body: { ...body, plan: true },
        signal,
      });
    });
  }, [chosen.value]);
  const changes = (plan.value ?? []).filter((line) => 'key' in line || 'keyBase64' in line);
  const isInParts = isLarge.value || changes.length > TXN_KEYS_MAX;
  const restore = async (): Promise<void> => {
    // Restores what was shown, and only if nothing has changed since.
    const { ifUnchangedSince } = plan.value?.find((line) => 'ifUnchangedSince' in line) ?? {};
    const lines = await allLines<object>('/v1/restore', {
      method: 'POST',
      body: { ...body, ifUnchangedSince, ...(isInParts && { parts: true }) },
      headers: { 'Kvd-Reason': bytesOf(reason.value) },
    });
    done.value = `Done: ${totalsOf(lines)}.`;
    onDone();
  };
  if (done.value !== '') return <p class="done">{done.value}</p>;
  return (
    <Form class="restore" onSend={() => run(restore)}>
      {ranges.length >= 2 && (
        <label class="reason">
          <span>Keys to restore. Later changes to them are also undone.</span>
          <Select options={ranges.map(nameOf)} onChoice={(place) => (chosen.value = place)} />
        </label>
      )}
      <Problem text={problem.value} />
      {plan.value !== null && (
        <>
          <p>
            Restore to revision {revision}: {totalsOf(plan.value)}.
          </p>
          <ul>
            {changes.slice(0, LISTED).map((line) => (
              <li key={bytesIn(line, 'key')}>
                <span class="help">{whatOf(line)}</span> {shown(bytesIn(line, 'key'))}
              </li>
            ))}
          </ul>
          <OtherKeys count={changes.length - LISTED} />
          {isInParts && (
            <p>
              This is too large for one transaction, so it will use several. Other clients may see a partial
              restore in the meantime.
            </p>
          )}
          <NoteFields reason={reason} />
          <button type="submit" class="primary" disabled={changes.length === 0 || isBusy.value}>
            {isBusy.value ? 'Restoring…' : 'Restore'}
          </button>
        </>
      )}
    </Form>
  );
}

function nameOf({ by, name }: Range): string {
  if (by === 'key') return shown(name);
  return name === '' ? 'all keys' : `everything in ${shown(name)}`;
}

function totalsOf(lines: readonly object[]): string {
  const totals = lines.find((line): line is Totals => 'put' in line && 'deleted' in line);
  if (totals === undefined) return plural(lines.length, 'change');
  return `${plural(totals.put, 'key')} put, ${totals.deleted} deleted, ${totals.same} unchanged`;
}

function whatOf(line: object): string {
  const type: unknown = Reflect.get(line, 'type') ?? Reflect.get(line, 'do');
  return type === 'delete' ? 'delete' : 'put';
}

export function OtherKeys({ count }: { readonly count: number }) {
  return count > 0 && <Help>and {plural(count, 'other key')}</Help>;
}
