/**
 * The form for editing a key. It shows a diff before saving, and uses a conditional write so that it overwrites only
 * the version that the user saw.
 */
import { useSignal } from '@preact/signals';
import { applyPatch, structuredPatch } from 'diff';
import { useEffect, useMemo } from 'preact/hooks';
import { type Bytes, bytesOf, encoded, fromArray, isText, textOf, toArray } from '../api/bytes.js';
import { call, isRefusal, errorMessageOf } from '../api/call.js';
import { ownerOf } from '../coordination/system-keyspace.js';
import { Button, Form } from '../ui/controls.js';
import { setting, useAsyncTask } from '../ui/hooks.js';
import { Help, Problem, Verbatim } from '../ui/text.js';
import { Difference } from './diff-view.js';
import { draftOf, keepDraft } from './drafts.js';
import type { Entry } from './entry.js';
import { editable, jsonSyntaxError } from './editable-text.js';
import { NoteFields } from './note-fields.js';
import { PART_LENGTH, Editor } from './value-editor.js';

interface EditFormProps {
  readonly name: Bytes;
  /** The key as it is now. */
  readonly entry: Entry | null;
  readonly onDone: () => void;
  /** Called when the key has changed on the server and the page does not reflect that yet. */
  readonly onBehind: () => void;
}

export function EditForm({ name, entry, onDone, onBehind }: EditFormProps) {
  const draft = useMemo(() => draftOf(name), []);
  /** The version of the key that the user saw. Only this version may be overwritten. */
  const seen = useSignal(draft === undefined ? entry : draft.seen);
  const stored = seen.value === null ? '' : (textOf(seen.value.value) ?? '');
  const form = useMemo(() => editable(stored), [stored]);
  const text = useSignal(draft?.text ?? form.text);
  const reason = useSignal(draft?.reason ?? '');
  const { problem, rerun } = useAsyncTask((error) => {
    if (!isRefusal(error, 'KVD_CONDITION_FALSE')) return errorMessageOf(error);
    onBehind();
    return '';
  });
  const isReviewing = useSignal(false);
  /** The contents of the uploaded file that replaces a binary value, or null if none has been selected. */
  const file = useSignal<Bytes | null>(null);
  const isBinary = seen.value !== null && !isText(seen.value.value);
  const isOutdated = entry?.modRevision !== seen.value?.modRevision;
  const precondition = seen.value === null ? 'if_absent' : `if_revision=${seen.value.modRevision}`;
  // Both are slow for a large value, so they are computed only in the review step, not while the user types.
  const edited = isReviewing.value ? bytesOf(form.save(text.value)) : '';
  const value = isBinary ? (file.value ?? seen.value?.value ?? '') : edited;
  const broken = isReviewing.value ? jsonSyntaxError(stored, text.value) : '';
  const theirs = isOutdated && !isBinary ? editable(textOf(entry?.value ?? '') ?? '').text : '';
  const merge = (): void => {
    const patch = structuredPatch('', '', form.text, text.value, '', '', { context: 1 });
    const merged = applyPatch(theirs, patch);
    if (merged === false)
      return void (problem.value =
        'Cannot merge: both edits change the same lines. Resolve the conflict manually.');
    [seen.value, text.value, isReviewing.value] = [entry, merged, true];
  };
  useEffect(() => {
    const isChanged = text.value !== form.text;
    keepDraft(name, isChanged ? { text: text.value, reason: reason.value, seen: seen.value } : null);
  }, [text.value, reason.value, seen.value]);
  const leave = (): void => {
    keepDraft(name, null);
    onDone();
  };
  const send = async (method: 'PUT' | 'DELETE'): Promise<void> => {
    const headers = { 'Kvd-Reason': bytesOf(reason.value) };
    const path = `/v1/kv?key=${encoded(name)}&${precondition}`;
    if (method === 'DELETE') await call(path, { method, headers });
    else
      await call(`${path}${seen.value === null ? '' : '&keep_lease'}`, {
        method,
        headers,
        body: toArray(value),
      });
    leave();
  };
  return (
    <Form
      class="edit"
      onSend={isReviewing.value ? () => rerun(() => send('PUT')) : setting(isReviewing, true)}
    >
      {ownerOf(name) !== '' && (
        <Problem
          text={`This key belongs to ${ownerOf(name)}. Applications depend on its value, and editing it manually can cause data loss.`}
        />
      )}
      {draft !== undefined && <Help>Your unsaved draft has been restored.</Help>}
      {isReviewing.value ? (
        <Difference before={seen.value?.value ?? null} after={value} />
      ) : isBinary ? (
        <label class="reason">
          <span>This value is binary. Upload a file to replace it.</span>
          <input
            type="file"
            onChange={({ currentTarget: { files } }) => {
              void files?.[0]?.arrayBuffer().then((bytes) => {
                file.value = fromArray(new Uint8Array(bytes));
              });
            }}
          />
        </label>
      ) : (
        <Editor text={text} />
      )}
      <Problem
        text={
          broken === ''
            ? ''
            : `The value is no longer valid JSON. Applications may fail to parse it. ${broken}`
        }
      />
      <NoteFields reason={reason} />
      <Problem text={problem.value} />
      {isOutdated && (
        <>
          <Problem
            text={`Another client ${entry === null ? 'deleted' : 'changed'} the key while you were editing. Saving would overwrite that change.`}
          />
          {entry !== null && !isBinary && (
            <>
              <div class="three-way">
                {Object.entries({ Original: form.text, Theirs: theirs, Yours: text.value }).map(
                  ([title, each]) => (
                    <div key={title}>
                      <h3>{title}</h3>
                      <Verbatim>{each.slice(0, PART_LENGTH)}</Verbatim>
                    </div>
                  ),
                )}
              </div>
              <Button onClick={merge}>Merge both changes</Button>
            </>
          )}
          <Button
            onClick={() => {
              seen.value = entry;
              isReviewing.value = true;
            }}
          >
            Compare with the current value
          </Button>
        </>
      )}
      <div class="actions">
        <button
          type="submit"
          class="primary"
          disabled={isReviewing.value && (isOutdated || value === seen.value?.value)}
          onClick={(event) => {
            // The second click of a double click would save before the user has seen the diff.
            if (event.detail > 1) event.preventDefault();
          }}
        >
          {!isReviewing.value ? 'Review changes' : broken === '' ? 'Save' : 'Save anyway'}
        </button>
        <Button onClick={isReviewing.value ? setting(isReviewing, false) : leave}>
          {isReviewing.value ? 'Keep editing' : 'Cancel'}
        </Button>
        {entry === null || isReviewing.value ? null : (
          <Button class="danger" disabled={isOutdated} onClick={() => rerun(() => send('DELETE'))}>
            Delete the key
          </Button>
        )}
      </div>
    </Form>
  );
}
