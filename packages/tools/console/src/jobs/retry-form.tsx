/** The form that retries a failed job from one of its events. A workflow that has compensated can only be retried so. */
import { useSignal } from '@preact/signals';
import { type Bytes, escapeForDisplay, percentEncode } from '../api/bytes.js';
import { Form } from '../ui/controls.js';
import { useWriter } from '../ui/hooks.js';
import { HelpText } from '../ui/text.js';
import type { Actions } from './actions.js';
import type { Job } from './jobs.js';
import { actionPath } from './paths.js';

interface RetryFormProps {
  readonly job: Job;
  /** The names of the events that the timeline shows. */
  readonly names: readonly Bytes[];
  readonly actions: Actions;
}

export function RetryForm({ job, names, actions }: RetryFormProps) {
  const from = useSignal<Bytes>('');
  const revokes = useSignal(false);
  const writer = useWriter([job.endMs]);
  const send = async (): Promise<void> => {
    const confirmation = `Job ${escapeForDisplay(job.id)} will be retried from ${escapeForDisplay(from.value)}.`;
    await actions.run(confirmation, () =>
      writer.send([from.value, revokes.value], {
        method: 'POST',
        path: `${actionPath(job, 'retry')}&from=${percentEncode(from.value)}${revokes.value ? '&revoke=kvd:cancel' : ''}`,
      }),
    );
    actions.messageRef.current?.focus();
  };
  return (
    <section class="job-section" aria-label="Retry from an earlier step">
      <h2>Retry from an earlier step</h2>
      <HelpText>The job forgets this step or wait and all later ones, and runs them again.</HelpText>
      <Form onSend={send}>
        <label>
          First step to run again
          <select required value={from.value} onChange={(event) => (from.value = event.currentTarget.value)}>
            <option value="">Choose…</option>
            {names.map((name) => (
              <option key={name} value={name}>
                {escapeForDisplay(name)}
              </option>
            ))}
          </select>
        </label>
        {job.isCancelRequested && (
          <label>
            <input
              type="checkbox"
              checked={revokes.value}
              onChange={(event) => (revokes.value = event.currentTarget.checked)}
            />{' '}
            Revoke the cancellation, if that step precedes it
          </label>
        )}
        <button type="submit">Retry from there</button>
      </Form>
    </section>
  );
}
