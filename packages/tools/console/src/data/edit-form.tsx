/**
 * The web console's form for creating, editing or deleting a key. It has two steps: the user edits the value, then
 * reviews a diff and saves. The write is conditional, so it overwrites only the version on which the edit was based. If
 * another client changes the key in the meantime, the form offers a three-way merge. Unsaved text is kept as a draft,
 * which is restored when the user returns to the key.
 */
import { useSignal } from '@preact/signals';
import { applyPatch, structuredPatch } from 'diff';
import { useEffect, useMemo } from 'preact/hooks';
import { type Bytes, bytesOf, percentEncode, fromArray, isText, textOf, toArray } from '../api/bytes.js';
import { call, isApiError, errorMessageOf } from '../api/call.js';
import { describeSystemKey } from '../coordination/system-keyspace.js';
import { Button, Form } from '../ui/controls.js';
import { formatDateTime } from '../ui/format.js';
import { setterOf, useAsyncTask } from '../ui/hooks.js';
import { HelpText, ErrorMessage, Preformatted } from '../ui/text.js';
import { DiffView } from './diff-view.js';
import { draftOf, saveDraft } from './drafts.js';
import type { Entry } from './entry.js';
import { toEditable, jsonSyntaxError } from './editable-text.js';
import { NoteFields } from './note-fields.js';
import { EDITOR_PART_LENGTH, ValueEditor } from './value-editor.js';

interface EditFormProps {
  /** The key being edited. */
  readonly name: Bytes;
  /** The key's latest known value and revision, or null if the key does not exist. */
  readonly entry: Entry | null;
  readonly onDone: () => void;
  /** Called when the key has changed on the server and the page does not reflect that yet. */
  readonly onConflict: () => void;
}

export function EditForm({ name, entry, onDone, onConflict }: EditFormProps) {
  const draft = useMemo(() => draftOf(name), []);
  /** The version of the key that the user saw. Only this version may be overwritten. */
  const baseEntry = useSignal(draft === undefined ? entry : draft.baseEntry);
  const stored = baseEntry.value === null ? '' : (textOf(baseEntry.value.value) ?? '');
  // The text as first shown in the editor (JSON is pretty-printed), and `toStored`, which converts edited text back.
  const original = useMemo(() => toEditable(stored), [stored]);
  const text = useSignal(draft?.text ?? original.text);
  const reason = useSignal(draft?.reason ?? '');
  // The callback turns an error into the message to show. A conflict needs none: `isOutdated` reports it below.
  const { errorMessage, rerun } = useAsyncTask((error) => {
    if (!isApiError(error, 'KVD_CONDITION_FALSE')) return errorMessageOf(error);
    onConflict();
    return '';
  });
  const isReviewing = useSignal(false);
  /** The contents of the uploaded file that replaces a binary value, or null if none has been selected. */
  const file = useSignal<Bytes | null>(null);
  const isBinary = baseEntry.value !== null && !isText(baseEntry.value.value);
  const isOutdated = entry?.modRevision !== baseEntry.value?.modRevision;
  const precondition = baseEntry.value === null ? 'if_absent' : `if_revision=${baseEntry.value.modRevision}`;
  // Encoding and checking a large value is slow, so `edited` and `syntaxError` are computed only in the review step.
  const edited = isReviewing.value ? bytesOf(original.toStored(text.value)) : '';
  const value = isBinary ? (file.value ?? baseEntry.value?.value ?? '') : edited;
  const syntaxError = isReviewing.value ? jsonSyntaxError(stored, text.value) : '';
  // After a conflict, the text that the other client wrote.
  const theirs = isOutdated && !isBinary ? toEditable(textOf(entry?.value ?? '') ?? '').text : '';
  // Applies the user's edits to the other client's text. The empty strings are the patch's file names and headers.
  const merge = (): void => {
    const patch = structuredPatch('', '', original.text, text.value, '', '', { context: 1 });
    const merged = applyPatch(theirs, patch);
    if (merged === false)
      return void (errorMessage.value =
        'Cannot merge: both edits change the same lines. Resolve the conflict manually.');
    [baseEntry.value, text.value, isReviewing.value] = [entry, merged, true];
  };
  useEffect(() => {
    const isChanged = text.value !== original.text;
    saveDraft(
      name,
      isChanged ? { text: text.value, reason: reason.value, baseEntry: baseEntry.value } : null,
    );
  }, [text.value, reason.value, baseEntry.value]);
  const close = (): void => {
    saveDraft(name, null);
    onDone();
  };
  const send = async (method: 'PUT' | 'DELETE'): Promise<void> => {
    const headers = { 'Kvd-Reason': bytesOf(reason.value) };
    const path = `/v1/kv?key=${percentEncode(name)}&${precondition}`;
    // `keep_lease` also keeps the expiry time of a key with a TTL.
    if (method === 'DELETE') await call(path, { method, headers });
    else
      await call(`${path}${baseEntry.value === null ? '' : '&keep_lease'}`, {
        method,
        headers,
        body: toArray(value),
      });
    close();
  };
  return (
    <Form
      class="edit"
      onSend={isReviewing.value ? () => rerun(() => send('PUT')) : setterOf(isReviewing, true)}
    >
      {describeSystemKey(name) !== '' && (
        <ErrorMessage
          text={`This key belongs to ${describeSystemKey(name)}. Applications depend on its value, and editing it manually can cause data loss.`}
        />
      )}
      {draft !== undefined && <HelpText>Your unsaved draft has been restored.</HelpText>}
      {isReviewing.value ? (
        <DiffView before={baseEntry.value?.value ?? null} after={value} />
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
        <ValueEditor text={text} />
      )}
      <ErrorMessage
        text={
          syntaxError === ''
            ? ''
            : `The value is no longer valid JSON. Applications may fail to parse it. ${syntaxError}`
        }
      />
      {baseEntry.value?.expiresMs !== undefined && (
        <HelpText>The key will still expire at {formatDateTime(baseEntry.value.expiresMs)}.</HelpText>
      )}
      <NoteFields reason={reason} />
      <ErrorMessage text={errorMessage.value} />
      {isOutdated && (
        <>
          <ErrorMessage
            text={`Another client ${entry === null ? 'deleted' : 'changed'} the key while you were editing. Saving would overwrite that change.`}
          />
          {entry !== null && !isBinary && (
            <>
              <div class="three-way">
                {Object.entries({ Original: original.text, Theirs: theirs, Yours: text.value }).map(
                  ([title, each]) => (
                    <div key={title}>
                      <h3>{title}</h3>
                      <Preformatted>{each.slice(0, EDITOR_PART_LENGTH)}</Preformatted>
                    </div>
                  ),
                )}
              </div>
              <Button onClick={merge}>Merge both changes</Button>
            </>
          )}
          <Button
            onClick={() => {
              baseEntry.value = entry;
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
          disabled={isReviewing.value && (isOutdated || value === baseEntry.value?.value)}
          onClick={(event) => {
            // The second click of a double click would save before the user has seen the diff.
            if (event.detail > 1) event.preventDefault();
          }}
        >
          {!isReviewing.value ? 'Review changes' : syntaxError === '' ? 'Save' : 'Save anyway'}
        </button>
        <Button onClick={isReviewing.value ? setterOf(isReviewing, false) : close}>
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
