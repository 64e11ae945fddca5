/** `kvctl inspect`: verifies and describes a closed directory, an archive or a backup of kvd/log, or lists their commands. */
import { INSPECT_HELP } from '../backup/help-texts.js';
import { command, type CommandRows } from '../cli/command-table.js';
import { flag, number, optionalText, text } from '../cli/option-kinds.js';

export const INSPECT_COMMANDS: CommandRows = {
  'inspect <path>': command({
    summary: 'check a directory, archive or backup of kvd/log',
    globalOptions: [],
    options: {
      path: text('the data directory, an archive, or a backup; - reads that from stdin'),
      entries: flag('list the committed commands'),
      from: number('with --entries, begin at this index [the oldest command]'),
      scratch: optionalText("working directory for a copy of the log's index [the temporary directory]"),
    },
    epilogue: INSPECT_HELP,
    run: async ({ out }, args) => (await import('../log/inspect.js')).inspect(out, args),
  }),
};
