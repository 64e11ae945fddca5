/** The form with the choices that the refusal of a plain retry names: `from` with `undone`, `standing` and `revoke`, or `force`. */
import { type Signal, useSignal } from '@preact/signals';
import { type Bytes, escapeForDisplay, percentEncode } from '../api/bytes.js';
import { Form } from '../ui/controls.js';
import { useWriter } from '../ui/hooks.js';
import { type ChildrenProps, HelpText } from '../ui/text.js';
import { ActionButton, type Actions } from './actions.js';
import type { Job } from './jobs.js';
import { actionPath } from './paths.js';
import type { CallEntry } from './timeline.js';

const CANCEL_REQUEST = 'kvd:cancel';

interface RetryFormProps {
  readonly job: Job;
  /** The events that the timeline shows. */
  readonly events: readonly CallEntry[];
  readonly actions: Actions;
}

export function RetryForm({ job, events, actions }: RetryFormProps) {
  const from = useSignal<Bytes>('');
  const revokes = useSignal(false);
  const isForced = useSignal(false);
  /** The parameter, `undone` or `standing`, that names each call. */
  const statements = useSignal<ReadonlyMap<Bytes, string>>(new Map());
  const writer = useWriter([job.endMs]);
  const start = events.findIndex(({ name }) => name === from.value);
  const repeated = (start < 0 ? [] : events.slice(start)).filter(
    ({ type, name }) => ['step', 'transaction', 'child'].includes(type) && !name.startsWith('kvd:'),
  );
  const send = async (): Promise<void> => {
    const query = [
      `from=${percentEncode(from.value)}`,
      ...(revokes.value ? [`revoke=${CANCEL_REQUEST}`] : []),
      ...(isForced.value && from.value === CANCEL_REQUEST ? ['force'] : []),
      ...repeated.flatMap(({ name }) => {
        const statement = statements.value.get(name);
        return statement ? `${statement}=${percentEncode(name)}` : [];
      }),
    ].join('&');
    const confirmation = `Job ${escapeForDisplay(job.id)} will be retried from ${escapeForDisplay(from.value)}.`;
    await actions.run(confirmation, async () => {
      await writer.send([query], { method: 'POST', path: `${actionPath(job, 'retry')}&${query}` });
      statements.value = new Map();
    });
    actions.messageRef.current?.focus();
  };
  return (
    <section class="job-section" aria-label="Retry from an earlier step">
      <h2>Retry from an earlier step</h2>
      <HelpText>
        The job forgets this step or wait and all later ones, and runs them again. A call that has succeeded
        gets a new idempotency key, unless its effect is standing. For one that has failed, say whether its
        effect is undone or standing, unless a step has undone it.
      </HelpText>
      <Form onSend={send}>
        <label>
          First step to run again
          <select required value={from.value} onChange={(event) => (from.value = event.currentTarget.value)}>
            <option value="">Choose…</option>
            {events.map(({ name }) => (
              <option key={name} value={name}>
                {escapeForDisplay(name)}
              </option>
            ))}
          </select>
        </label>
        {repeated.map(({ name, outcome }) => (
          <label key={name}>
            Effect of {escapeForDisplay(name)} ({outcome})
            <select
              value={statements.value.get(name) ?? ''}
              onChange={({ currentTarget }) =>
                (statements.value = new Map(statements.value).set(name, currentTarget.value))
              }
            >
              <option value="">Not stated</option>
              <option value="undone">undone: it is gone, so use a new key</option>
              <option value="standing">standing: it stands or never happened, so keep the key</option>
            </select>
          </label>
        ))}
        {job.isCancelRequested && (
          <Checkbox isChecked={revokes}>Revoke the cancellation, if that step precedes it</Checkbox>
        )}
        {from.value === CANCEL_REQUEST && (
          <Checkbox isChecked={isForced}>Force: nothing ahead of the request was undone</Checkbox>
        )}
        <button type="submit">Retry from there</button>
      </Form>
      {!job.isCancelRequested && (
        <div>
          <HelpText>
            If the steps after the failure have undone nothing, or you have corrected the handler, repeat only
            the failed call. It keeps its key.
          </HelpText>
          <ActionButton
            actions={actions}
            caption="Retry with force"
            situation={job.endMs}
            confirmation={`Job ${escapeForDisplay(job.id)} will be retried.`}
            path={() => `${actionPath(job, 'retry')}&force`}
          />
        </div>
      )}
    </section>
  );
}

function Checkbox({ isChecked, children }: { readonly isChecked: Signal<boolean> } & ChildrenProps) {
  return (
    <label>
      <input
        type="checkbox"
        checked={isChecked.value}
        onChange={(event) => (isChecked.value = event.currentTarget.checked)}
      />{' '}
      {children}
    </label>
  );
}
