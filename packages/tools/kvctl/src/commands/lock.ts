/**
 * `kvctl lock` and `kvctl elect`: hold a distributed lock or leadership while a child process runs, or until stdin
 * closes. As in etcd, each contender creates a leased key under `kvd/lock/NAME/` or `kvd/election/NAME/`. These keys
 * form a wait queue, and the owner of the oldest key holds the lock. That key's createRevision is the fencing token.
 *
 * kvctl does not fence the child's writes. The child gets KVD_LOCK_KEY and KVD_LOCK_TOKEN in its environment, and can
 * make its transactions conditional on that key still having that createRevision.
 */
import { type Entry, type KvdClient, KvdError } from '@kvd/client';
import { bytesField, type JsonFields } from '@kvd/store-protocol';
import { WRITE_OPTIONS, KEY_WRITE_OPTIONS, KEY_READ_OPTIONS } from '../cli/define/globals.js';
import { flag, optionalText, program, read, parsedOr, text, parseTtl } from '../cli/option-kinds.js';
import { command, type CommandRows } from '../cli/command-table.js';
import { type Context, defined } from '../context.js';
import { describeError, EXIT, type ExitCode, usage } from '../errors.js';
import { parseName, printable } from '../io/bytes.js';
import { runProgram } from '../program/program.js';
import { anyAborted, type StopHandler } from '../stop.js';

/** Timeout for looking up the holder of a lock. It is short because a cluster without a majority never responds. */
const HOLDER_LOOKUP_MS = 1_000;

const DEFAULT_LOCK_TTL = '10';
const lockName = text('the name of the lock or the election');
const TTL_HELP = `release the lock or leadership this many seconds after kvctl dies [${DEFAULT_LOCK_TTL}]`;

/** The key of a client that holds or waits for a lock or an election (wait-queue.ts in @kvd/client). */
const CONTENDER_KEY = /^kvd\/(lock|election)\/.+\/[0-9a-f]{16}$/s;

export const LOCK_COMMANDS: CommandRows = {
  'lock <name> [program]': command({
    summary: 'hold a lock while a program runs',
    globalOptions: KEY_WRITE_OPTIONS,
    options: {
      name: lockName,
      program,
      ttl: parsedOr(TTL_HELP, DEFAULT_LOCK_TTL, parseTtl),
      try: flag('exit with 1 when the lock is held, instead of waiting'),
    },
    epilogue:
      'Without a program (kvctl lock NAME -- CMD …) it holds the lock until stdin closes.' +
      ' With --timeout, it exits with 1 after waiting that long.\n\n' +
      'Environment of the program:\n' +
      '  KVD_LOCK_NAME   the name of the lock\n' +
      '  KVD_LOCK_KEY    the key that represents this holder\n' +
      '  KVD_LOCK_TOKEN  the fencing token, which is the createRevision of that key\n\n' +
      'What the program and its child processes receive:\n' +
      '  kvctl gets SIGTERM          SIGTERM, and SIGKILL after 10 s\n' +
      '  kvctl gets SIGINT, SIGQUIT  the same signal\n' +
      '  kvctl gets SIGHUP           SIGHUP, but only the program itself\n' +
      '  the lock is lost            SIGTERM, and SIGKILL after 5 s; kvctl exits with 1\n' +
      '  kvctl is killed             SIGTERM, and SIGKILL after 5 s or half of --ttl,\n' +
      '                              whichever is shorter\n\n' +
      'Ctrl-Z suspends both kvctl and the program. If you resume them after --ttl has passed, the lock is' +
      ' lost. When the program exits, its background processes are terminated, unless they have called ' +
      'setsid. On systems other than Linux, orphaned processes keep running.',
    run: async (context, { ttl: ttlMs, try: tryOnce, ...args }) => {
      const name = parseName(args.name, context.encoding);
      return runWhileHolding(
        context,
        { kind: 'lock', name, ttlMs, program: args.program },
        async (client, options) => {
          // The key's value is the user's name (--principal), so that waiters can report who holds the lock.
          const held = await client.lock.acquire(name, { ...options, tryOnce, value: context.principal });
          return [held, () => held.release(context.changeOptions)];
        },
      );
    },
  }),

  'elect <name> [value] [program]': command({
    summary: 'campaign in an election, or print its leader',
    globalOptions: [...KEY_READ_OPTIONS, ...WRITE_OPTIONS],
    // `form` gives the global options that each way of calling accepts: without VALUE the command only reads.
    form: ({ value }) =>
      value === undefined ? ['NAME', KEY_READ_OPTIONS] : ['NAME VALUE', KEY_WRITE_OPTIONS],
    options: {
      name: lockName,
      value: optionalText('the value to publish as leader, such as an address'),
      program,
      ttl: read(TTL_HELP, parseTtl),
      observe: flag('without VALUE: also print every new leader'),
    },
    epilogue:
      'With VALUE it waits until it is elected, and leads while the program runs (-- CMD …) or until stdin closes.' +
      ' The timeout, signals and environment are those of kvctl lock, with KVD_ELECTION_NAME instead of ' +
      'KVD_LOCK_NAME.',
    run: async (context, { ttl, observe, program, ...args }) => {
      if (args.value === undefined && ttl !== undefined)
        throw usage('--ttl requires a VALUE to campaign with');
      const name = parseName(args.name, context.encoding);
      if (args.value === undefined) {
        if (program.length > 0) throw usage('elect needs a VALUE to campaign with');
        return printLeaders(context, name, observe);
      }
      if (observe) throw usage('--observe cannot be combined with a VALUE');
      const value = context.bytes(args.value);
      const request = {
        name,
        ttlMs: ttl ?? parseTtl(DEFAULT_LOCK_TTL),
        program,
        fields: bytesField('value', value),
      };
      return runWhileHolding(context, { kind: 'election', ...request }, async (client, options) => {
        const leadership = await client.election(name).campaign(value, options);
        return [leadership, () => leadership.resign(context.changeOptions)];
      });
    },
  }),
};

/** A lock or leadership to acquire. */
interface HoldRequest {
  readonly kind: 'lock' | 'election';
  readonly name: string;
  readonly ttlMs: number;
  /** The program to run. If empty, the lock is held until stdin closes. */
  readonly program: readonly string[];
  /** Extra fields for the JSON output. */
  readonly fields?: JsonFields;
}

interface HeldLock {
  /** The fencing token. Writes under this lock must check that the createRevision of `key` still equals it. */
  readonly token: number;
  readonly key: string;
  /** Aborts when the lock or leadership is lost. */
  readonly signal: AbortSignal;
}

/**
 * Calls `acquire`, runs the program or waits for stdin to close, and then releases the lock or leadership. `acquire`
 * returns the held lock and a function that releases it. `stop` reports signals such as Ctrl-C, whereas the held lock's
 * `signal` reports the loss of the lock.
 */
function runWhileHolding(
  context: Context,
  { kind, name, ttlMs, program, fields }: HoldRequest,
  acquire: (
    client: KvdClient,
    options: { readonly ttlMs: number },
  ) => Promise<[held: HeldLock, release: () => Promise<void>]>,
): Promise<ExitCode> {
  const { out, changeOptions, isShell } = context;
  // `kvctl shell` reads its commands from stdin, so there a lock cannot be held until stdin closes.
  if (program.length === 0 && isShell) throw usage('in the shell this needs -- and a program to run');
  return context.untilStopped(async (client, stop) => {
    // Without --timeout, wait indefinitely.
    const options = {
      ttlMs,
      ...changeOptions,
      ...defined({ timeoutMs: context.args.timeout }),
      signal: stop.signal,
    };
    const [{ token, key, signal: lostSignal }, release] = await explainTimeout(
      client,
      `kvd/${kind}/${name}/`,
      acquire(client, options),
    );
    try {
      // If Ctrl-C or another signal arrived while the lock was being acquired, do not start the program.
      if (stop.receivedSignal !== null) return stop.exitCode;
      let exitCode: ExitCode;
      if (program.length > 0) {
        const env = {
          [`KVD_${kind.toUpperCase()}_NAME`]: name,
          KVD_LOCK_TOKEN: String(token),
          KVD_LOCK_KEY: key,
        };
        // `permit` makes runProgram() terminate the program if the lock is lost. In `kvctl shell` the program gets an
        // empty stdin, so that it cannot consume the shell's commands.
        exitCode = await runProgram({
          argv: program,
          env,
          permit: { signal: lostSignal, ttlMs },
          stop,
          out,
          ...(isShell && { input: '' }),
        });
      } else {
        await out.result({ [kind]: name, ...fields, token, key }, `token ${token}`);
        await waitForStdinClose(lostSignal, stop);
        exitCode = stop.receivedSignal === null ? EXIT.done : stop.exitCode;
      }
      // Losing the lock is an error regardless of the program's result: it may have overlapped with the next holder.
      lostSignal.throwIfAborted();
      return exitCode;
    } finally {
      // If the release fails, the lease expires on its own, so waiters are delayed by at most the TTL.
      if (!lostSignal.aborted)
        await release().catch((error: unknown) =>
          out.log(
            `kvctl: ${kind} ${name} could not be released, and stays held until its lease expires: ${describeError(error).message}`,
          ),
        );
    }
  });
}

/**
 * Awaits `acquisition`. A timeout means either that the lock stayed held or that the cluster is unreachable. To tell
 * which, this looks for a holder among the keys under `queuePrefix`.
 *
 * @throws KvdError KVD_CONDITION_FALSE: another client holds the lock
 */
async function explainTimeout<T>(
  client: KvdClient,
  queuePrefix: string,
  acquisition: Promise<T>,
): Promise<T> {
  try {
    return await acquisition;
  } catch (error) {
    if (!(error instanceof KvdError && error.code === 'KVD_TIMEOUT')) throw error;
    const holder = await lockHolderOf(client, queuePrefix).catch(() => undefined);
    if (holder === undefined) throw error;
    const heldBy = holder.length === 0 ? '' : `: held by ${printable(holder)}`;
    throw new KvdError('KVD_CONDITION_FALSE', `${error.message}${heldBy}`, 'not-done');
  }
}

/** Returns the value of the oldest key in the lock's wait queue, which names the holder. Undefined if there is none. */
async function lockHolderOf(client: KvdClient, queuePrefix: string): Promise<Uint8Array | undefined> {
  let oldest: Entry | undefined;
  for await (const entry of client.scan({ prefix: queuePrefix, timeoutMs: HOLDER_LOOKUP_MS })) {
    const isEarlier = oldest === undefined || entry.createRevision < oldest.createRevision;
    if (isEarlier && CONTENDER_KEY.test(entry.key)) oldest = entry;
  }
  return oldest?.value;
}

/** Also returns when the lock is lost or kvctl receives a signal. */
async function waitForStdinClose(lostSignal: AbortSignal, stop: StopHandler): Promise<void> {
  const { stdin } = process;
  const ended = new Promise<void>((resolve) => {
    stdin
      .once('end', resolve)
      .once('close', resolve)
      .once('error', () => resolve());
  });
  stdin.resume();
  await Promise.race([ended, anyAborted(lostSignal, stop.signal)]);
  // An open stdin would keep the process alive.
  stdin.pause();
  stdin.unref?.();
}

function printLeaders(context: Context, name: string, observe: boolean): Promise<ExitCode | void> {
  const printLeader = ({
    value,
    token,
  }: {
    readonly value: Uint8Array;
    readonly token: number;
  }): Promise<void> =>
    context.out.result({ election: name, ...bytesField('value', value), token }, printable(value));
  if (observe)
    return context.untilStopped(async (client, stop) => {
      for await (const leader of client.election(name).observe({ signal: stop.signal }))
        if (leader !== undefined) await printLeader(leader);
      return stop.exitCode;
    });
  return context.withClient(async (client) => {
    const leader = await client.election(name).leader();
    return leader === undefined
      ? context.out.negative('KVD_NOT_FOUND', `election ${name} has no leader`)
      : printLeader(leader);
  });
}
