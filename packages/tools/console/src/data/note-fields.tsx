/** The author and reason fields, shared by the edit form and the restore form. */
import type { Signal } from '@preact/signals';
import { author } from '../api/call.js';
import { tokenName } from '../state/session.js';
import { TextField } from '../ui/controls.js';

/** Input fields for the author of a change and its reason, which the history records. */
export function NoteFields({ reason }: { readonly reason: Signal<string> }) {
  return (
    <>
      {tokenName.value === undefined && (
        <label class="reason">
          <span>Your name, recorded in the history</span>
          <TextField autocomplete="name" text={author} />
        </label>
      )}
      <label class="reason">
        <span>Reason, recorded in the history</span>
        <TextField text={reason} />
      </label>
    </>
  );
}
