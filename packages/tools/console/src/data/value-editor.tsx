/** The text area in which a console user edits the value of a key. */
import { type Signal, useSignal } from '@preact/signals';
import { useMemo } from 'preact/hooks';
import { useLostFocus } from '../ui/hooks.js';

/** The number of characters edited at a time. In a longer text field, the browser takes seconds per keystroke. */
export const EDITOR_PART_LENGTH = 40_000;

/** The text editor. A long text is edited one part at a time. */
export function ValueEditor({ text }: { readonly text: Signal<string> }) {
  // Splits the text into parts. Each part runs on to the end of its last line, by at most 1,000 more characters.
  const parts = useMemo(
    () => text.peek().match(new RegExp(`[^]{1,${EDITOR_PART_LENGTH}}.{0,1000}\\n?`, 'gu')) ?? [''],
    [],
  );
  const partIndex = useSignal(0);
  const field = useLostFocus<HTMLTextAreaElement>([]);
  // The index of the first part that contains `query`, or 0 if none does.
  const find = (query: string): number =>
    Math.max(
      0,
      parts.findIndex((part) => part.includes(query)),
    );
  return (
    <>
      {parts.length > 1 && (
        <div class="actions">
          <label>
            Part{' '}
            <input
              type="number"
              min={1}
              max={parts.length}
              value={partIndex.value + 1}
              onChange={({ currentTarget: { value } }) =>
                (partIndex.value = Math.min(parts.length, Math.max(1, Math.floor(Number(value)))) - 1)
              }
            />{' '}
            of {parts.length}
          </label>
          <input
            type="search"
            aria-label="Find the part containing"
            placeholder="Find the part containing…"
            onInput={({ currentTarget }) => (partIndex.value = find(currentTarget.value))}
          />
        </div>
      )}
      <textarea
        ref={field}
        aria-label="Value"
        rows={Math.min(24, (parts[partIndex.value] ?? '').split('\n').length + 3)}
        spellcheck={false}
        value={parts[partIndex.value]}
        onInput={({ currentTarget }) => {
          parts[partIndex.value] = currentTarget.value;
          text.value = parts.join('');
        }}
      />
    </>
  );
}
