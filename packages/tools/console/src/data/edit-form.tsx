/**
 * The web console's form for creating, editing or deleting a key. It has two steps: the user edits the value, then
 * reviews a diff and saves. The write is conditional, so it overwrites only the version on which the edit was based. If
 * another client changes the key in the meantime, the form shows both versions, and the user resolves the conflict. Unsaved text is kept as a draft,
 * which is restored when the user returns to the key.
 */
import { useSignal } from '@preact/signals';
import { useEffect, useMemo } from 'preact/hooks';
import {
  type Bytes,
  bytesOf,
  escapeForDisplay,
  percentEncode,
  fromArray,
  isText,
  textOf,
  toArray,
} from '../api/bytes.js';
import { author, isApiError, errorMessageOf } from '../api/call.js';
import { Writer, type WriteRequest } from '../api/writer.js';
import { describeSystemKey } from '../coordination/system-keyspace.js';
import { Button, Form } from '../ui/controls.js';
import { formatDateTime } from '../ui/format.js';
import { setterOf, useAsyncTask, useLostFocus } from '../ui/hooks.js';
import { HelpText, ErrorMessage, Preformatted } from '../ui/text.js';
import { DiffView, shortened } from './diff-view.js';
import { draftOf, saveDraft } from './drafts.js';
import type { Confirmation, Entry } from './entry.js';
import { toEditable, jsonSyntaxError } from './editable-text.js';
import { NoteFields } from './note-fields.js';
import { ValueEditor } from './value-editor.js';

interface EditFormProps {
  /** The key being edited. */
  readonly name: Bytes;
  /** The key's latest known value and revision, or null if the key does not exist. */
  readonly entry: Entry | null;
  /** `confirmation` is null if the user has canceled. */
  readonly onDone: (confirmation: Confirmation | null) => void;
  /** Called when the key has changed on the server and the page does not reflect that yet. */
  readonly onConflict: () => void;
}

export function EditForm({ name, entry, onDone, onConflict }: EditFormProps) {
  const draft = useMemo(() => draftOf(name), []);
  const writer = useMemo(() => draft?.writer ?? new Writer(), []);
  /** The version of the key that the user saw. Only this version may be overwritten. */
  const baseEntry = useSignal(draft === undefined ? entry : draft.baseEntry);
  const stored = textIn(baseEntry.value) ?? '';
  // The text as first shown in the editor (JSON is pretty-printed), and `toStored`, which converts edited text back.
  const original = useMemo(() => toEditable(stored), [stored]);
  const text = useSignal(draft?.text ?? original.text);
  const reason = useSignal(draft?.reason ?? '');
  const isRefused = useSignal(false);
  // The callback turns an error into the message to show. A conflict needs none: `isOutdated` reports it below.
  const { errorMessage, rerun } = useAsyncTask((error) => {
    if (!isApiError(error, 'KVD_CONDITION_FALSE')) return errorMessageOf(error);
    isRefused.value = true;
    onConflict();
    return '';
  });
  const isReviewing = useSignal(false);
  /** The contents of the uploaded file that replaces a binary value, or null if none has been selected. */
  const file = useSignal<Bytes | null>(null);
  // What the user has typed stays in the editor, also if another client writes bytes meanwhile.
  const isBinary = useMemo(() => draft === undefined && textIn(entry) === null, []);
  // While a write of this form is in doubt, the change may be its own. Trying again finds out, and is still conditional.
  const mayBeOwnChange = writer.isInDoubt.value && !isRefused.value;
  const isOutdated = !mayBeOwnChange && entry?.modRevision !== baseEntry.value?.modRevision;
  const precondition = baseEntry.value === null ? 'if_absent' : `if_revision=${baseEntry.value.modRevision}`;
  // Encoding and checking a large value is slow, so `edited` and `syntaxError` are computed only in the review step.
  const edited = useMemo(
    () => (isReviewing.value ? bytesOf(original.toStored(text.value)) : ''),
    [isReviewing.value, original, text.value],
  );
  const value = isBinary ? (file.value ?? baseEntry.value?.value ?? '') : edited;
  const syntaxError = isReviewing.value ? jsonSyntaxError(stored, text.value) : '';
  // After a conflict, the text that the other client wrote.
  const theirs = isOutdated && !isBinary ? toEditable(textIn(entry) ?? '(binary data)').text : '';
  useEffect(() => {
    const isChanged = text.value !== original.text;
    saveDraft(
      name,
      isChanged ? { text: text.value, reason: reason.value, baseEntry: baseEntry.value, writer } : null,
    );
  }, [text.value, reason.value, baseEntry.value]);
  const close = (confirmation: Confirmation | null): void => {
    saveDraft(name, null);
    onDone(confirmation);
  };
  const send = (request: Omit<WriteRequest, 'headers'>, written: Bytes | null): Promise<Response> => {
    isRefused.value = false;
    const headers = { 'Kvd-Reason': bytesOf(reason.value) };
    return writer.send([request.path, written, reason.value, author.value], { ...request, headers });
  };
  const path = `/v1/kv?key=${percentEncode(name)}&${precondition}`;
  const save = async (): Promise<void> => {
    // `keep_lease` also keeps the expiry time of a key with a TTL.
    const putPath = baseEntry.value === null ? path : `${path}&keep_lease`;
    const response = await send({ method: 'PUT', path: putPath, body: toArray(value) }, value);
    const { revision } = (await response.json()) as { readonly revision: number };
    close({ text: 'The key was saved.', modRevision: revision });
  };
  const remove = (): void => {
    if (!confirm(`Delete the key ${escapeForDisplay(name)}?`)) return;
    rerun(async () => {
      await send({ method: 'DELETE', path }, null);
      close({ text: 'The key was deleted.', modRevision: undefined });
    });
  };
  const isSubmitDisabled = isReviewing.value && (isOutdated || value === baseEntry.value?.value);
  const form = useLostFocus<HTMLFormElement>([isReviewing.value, isOutdated, isSubmitDisabled]);
  return (
    <Form
      class="edit"
      ref={form}
      tabIndex={-1}
      onSend={isReviewing.value ? () => rerun(save) : setterOf(isReviewing, true)}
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
                      <Preformatted>{shortened(each)}</Preformatted>
                    </div>
                  ),
                )}
              </div>
              <HelpText>
                To keep both changes, make theirs in your text too. Then compare it with the current value,
                which shows what saving would replace.
              </HelpText>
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
          disabled={isSubmitDisabled}
          onClick={(event) => {
            // The second click of a double click would save before the user has seen the diff.
            if (event.detail > 1) event.preventDefault();
          }}
        >
          {!isReviewing.value ? 'Review changes' : syntaxError === '' ? 'Save' : 'Save anyway'}
        </button>
        <Button onClick={isReviewing.value ? setterOf(isReviewing, false) : () => close(null)}>
          {isReviewing.value ? 'Keep editing' : 'Cancel'}
        </Button>
        {baseEntry.value === null || isReviewing.value ? null : (
          <Button class="danger" disabled={isOutdated} onClick={remove}>
            Delete the key
          </Button>
        )}
      </div>
    </Form>
  );
}

/** Null if the value is binary. */
function textIn(entry: Entry | null): string | null {
  return entry === null ? '' : isText(entry.value) ? textOf(entry.value) : null;
}
