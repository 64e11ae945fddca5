/** `kvctl load` and `kvctl dump`. */
import type { LoadArgs } from '../../commands/load.js';
import type { LoadFromArgs } from '../../commands/load-from.js';
import type { Context } from '../../context.js';
import { type ExitCode, usage } from '../../errors.js';
import { LOAD_FORMATS } from '../../load/formats.js';
import { flag, lease, maybe, number, oneOf } from '../option-kinds.js';
import { command, late, type Rows } from '../table.js';
import { AUTO, CHANGES_KEYS, READS_KEYS } from './globals.js';

/** The options for loading a file, and those for --from. */
const OF_FILE = ['format', 'under', 'lease', 'fromLine'] as const;
const OF_FROM = ['fromUser', 'fromCa', 'fromCert', 'fromKey', 'prefix', 'delete'] as const;
const LINES_MAX = 2 ** 31 - 1;

type Args = Omit<LoadArgs, 'file'> &
  Omit<LoadFromArgs, 'from'> & { readonly file?: string | undefined; readonly from?: string | undefined };

async function load(context: Context, { file, from, ...args }: Args): Promise<ExitCode> {
  if ((file === undefined) === (from === undefined))
    throw usage('load takes a file (- is stdin), or the address of an etcd with --from');
  const isSet = (name: (typeof OF_FILE | typeof OF_FROM)[number]): boolean =>
    args[name] !== undefined && (name !== 'format' || args[name] !== 'auto') && args[name] !== false;
  const idle = (file === undefined ? OF_FILE : OF_FROM).find(isSet);
  if (idle !== undefined)
    throw usage(
      `--${idle.replace(/[A-Z]/, (letter) => `-${letter.toLowerCase()}`)} goes with ${file === undefined ? 'a file' : '--from'}`,
    );
  if (from === undefined)
    return (await import('../../commands/load.js')).load(context, { ...args, file: file ?? '' });
  return (await import('../../commands/load-from.js')).loadFrom(context, { ...args, from });
}

export const LOAD: Rows = {
  'load [file]': command({
    about: 'store the entries of a file, or of an etcd',
    uses: CHANGES_KEYS,
    has: {
      file: maybe('the file; - reads stdin'),
      format: oneOf(LOAD_FORMATS, `read the file as ${LOAD_FORMATS.join(', ')} [auto: found out]`, AUTO),
      under: maybe('put all keys below this folder'),
      lease: lease('attach this lease to keys that had a lease [such keys are left out]'),
      'from-line': number('skip entries that begin before this line [1]', 1, LINES_MAX),
      from: maybe('move the keys and leases of the etcd at this address, http://HOST:2379'),
      prefix: maybe('with --from: only such keys [all]'),
      delete: flag('with --from: delete keys that etcd does not have'),
      'from-user': maybe("etcd's user; KVCTL_FROM_PASSWORD has the password"),
      'from-ca': maybe("file with the CA of etcd's certificate"),
      'from-cert': maybe('file with the certificate to show etcd'),
      'from-key': maybe('file with its key'),
    },
    run: load,
  }),
  'dump [prefix]': command({
    about: 'print entries as JSON lines for load',
    uses: READS_KEYS,
    has: { prefix: maybe('print keys with this prefix [all keys]') },
    run: (context, { prefix = '' }) =>
      late(() => import('../../commands/load.js'), 'dump', 'prefix')(context, { prefix }),
  }),
};
