/** The buttons that change jobs and queues, and the message that reports their outcome. */
import { useSignal } from '@preact/signals';
import type { RefObject } from 'preact';
import { useRef } from 'preact/hooks';
import { type Bytes, escapeForDisplay } from '../api/bytes.js';
import { errorMessageOf, isApiError } from '../api/call.js';
import { mayWrite } from '../state/session.js';
import { Button } from '../ui/controls.js';
import { plural } from '../ui/format.js';
import { setterOf, useWriter } from '../ui/hooks.js';
import { ErrorMessage, HelpText } from '../ui/text.js';
import { type Job } from './jobs.js';
import { actionPath, queuePrefix } from './paths.js';

export interface Actions {
  /** Whether the token may change the queue. */
  readonly isAllowed: boolean;
  /** How many actions have ended. Pages read their data again when it changes. */
  readonly count: number;
  readonly confirmation: string;
  readonly error: string;
  readonly messageRef: RefObject<HTMLDivElement | null>;
  /** Sends a request and reports its outcome. It does nothing while another request is in progress. */
  readonly run: (confirmation: string, request: () => Promise<unknown>) => Promise<void>;
  readonly dismiss: () => void;
}

export function useActions(queue: Bytes): Actions {
  const outcome = useSignal({ count: 0, confirmation: '', error: '' });
  const isBusy = useRef(false);
  const messageRef = useRef<HTMLDivElement>(null);
  const run: Actions['run'] = async (confirmation, request) => {
    if (isBusy.current) return;
    isBusy.current = true;
    const count = outcome.value.count + 1;
    try {
      await request();
      outcome.value = { count, confirmation, error: '' };
    } catch (error) {
      outcome.value = { count, confirmation: '', error: errorMessageOf(error) };
    }
    isBusy.current = false;
  };
  const dismiss = (): void => {
    outcome.value = { ...outcome.value, confirmation: '', error: '' };
  };
  return { ...outcome.value, isAllowed: mayWrite(queuePrefix(queue)), messageRef, run, dismiss };
}

export function ActionMessage({ actions }: { readonly actions: Actions }) {
  if (!actions.isAllowed) return <HelpText>Your token can read this queue, but not change it.</HelpText>;
  const dismiss = (): void => {
    actions.dismiss();
    actions.messageRef.current?.focus({ preventScroll: true });
  };
  return (
    <div
      class="action-message"
      ref={actions.messageRef}
      tabIndex={-1}
      onKeyDown={({ key }) => key === 'Escape' && dismiss()}
    >
      <p role="status">{actions.confirmation}</p>
      <ErrorMessage text={actions.error} />
      {actions.confirmation + actions.error !== '' && (
        <Button class="small dismiss" aria-label="Close the message" onClick={dismiss} />
      )}
    </div>
  );
}

interface ActionButtonProps {
  readonly actions: Actions;
  readonly caption: string;
  /** What the button acts on, for screen readers and for the question before a deletion. */
  readonly subject?: string;
  readonly confirmation: string;
  readonly method?: 'POST' | 'DELETE';
  /** A function, so that a name that no URL can hold is reported like any other error. */
  readonly path: () => string;
  /** Tells apart the situations in which the page shows this button. A click repeats only one in the same situation. */
  readonly situation?: unknown;
  /** Set if the button is still there after its action. Otherwise the keyboard focus moves to the message. */
  readonly keepsFocus?: boolean;
  /** A button that disappeared instead would let its neighbor move under the pointer. */
  readonly isDisabled?: boolean;
  /** Asked before an action that cannot be undone. A deletion has a default. */
  readonly question?: string;
  /** Throws if the response says that the action was carried out only in part. */
  readonly check?: (response: Response) => Promise<void>;
  readonly onRefused?: () => void;
}

/** A button that sends a request. Deletions cannot be undone, so they ask first. */
export function ActionButton(props: ActionButtonProps) {
  const { actions, caption, subject, confirmation, method = 'POST', path, keepsFocus = false, check } = props;
  const writer = useWriter([caption, props.situation]);
  if (!actions.isAllowed) return null;
  const label = subject === undefined ? caption : `${caption} ${subject}`;
  const send = async (): Promise<void> => {
    const question = props.question ?? (method === 'DELETE' ? `${label}?` : undefined);
    if (question !== undefined && !confirm(question)) return;
    const onError = (error: unknown): never => {
      if (isApiError(error, 'KVD_BAD_REQUEST')) props.onRefused?.();
      throw error;
    };
    await actions.run(confirmation, () => writer.send([], { method, path: path() }).then(check, onError));
    if (!keepsFocus) actions.messageRef.current?.focus({ preventScroll: true });
  };
  return (
    <Button
      aria-label={label}
      disabled={props.isDisabled === true}
      onClick={({ detail }) => {
        // By the second click of a double click, the button may have another action, such as Resume after Pause.
        if (detail <= 1) void send();
      }}
    >
      {caption}
    </Button>
  );
}

/** The `check` of a request to retry all failed jobs. */
export async function checkAllRetried(response: Response): Promise<void> {
  const { retried, refused = [] } = (await response.json()) as {
    readonly retried: number;
    readonly refused?: readonly { readonly message: string }[];
  };
  if (refused[0] !== undefined)
    throw new Error(
      `Retried ${plural(retried, 'job')}, and refused ${refused.length}: ${refused[0].message}`,
    );
}

export function JobButtons({ job, actions }: { readonly job: Job; readonly actions: Actions }) {
  const { id, state } = job;
  const subject = escapeForDisplay(id);
  const situation = JSON.stringify([state, job.addedMs, job.startMs, job.endMs]);
  const common = { actions, subject, situation };
  const hasEnded = state === 'failed' || state === 'done';
  const hasCompensationDue = useSignal(false);
  const deletion = {
    ...common,
    confirmation: `Job ${subject} was ${hasEnded ? 'dropped' : 'canceled'}.`,
    method: 'DELETE',
  } as const;
  // A delayed job that is blocked by its group is listed as waiting.
  const isDelayed = state === 'delayed' || (state === 'waiting' && (job.startMs ?? 0) > Date.now());
  return (
    <>
      {(isDelayed || (state === 'suspended' && job.maySleep)) && (
        <ActionButton
          {...common}
          caption="Run now"
          confirmation={`Job ${subject} is due now.`}
          path={() => actionPath(job, 'run-now')}
        />
      )}
      {state === 'failed' && !job.isCanceled && (
        <ActionButton
          {...common}
          caption="Retry"
          confirmation={`Job ${subject} will be retried.`}
          path={() => actionPath(job, 'retry')}
        />
      )}
      {!hasEnded && !job.isCancelRequested && (
        <ActionButton
          {...common}
          caption="Request cancel"
          confirmation={`Job ${subject} was asked to cancel.`}
          path={() => actionPath(job, 'request-cancel')}
          question={`Ask job ${subject} to cancel?`}
        />
      )}
      <ActionButton
        {...deletion}
        caption={hasEnded ? 'Drop' : 'Cancel'}
        path={() => `${actionPath(job)}&if_state=${state}`}
        onRefused={setterOf(hasCompensationDue, true)}
      />
      {hasCompensationDue.value && (
        <ActionButton
          {...deletion}
          caption="Delete with force"
          question={`Delete job ${subject}, although its compensation then never runs?`}
          path={() => `${actionPath(job)}&if_state=${state}&force`}
        />
      )}
    </>
  );
}
