/**
 * Shows the progress of a membership change on stderr: a single updating line on a terminal, otherwise one line per
 * stage.
 */
import { escaped } from '../io/bytes.js';
import type { Output } from '../io/output.js';
import type { ChangeProgress } from '@kvd/protocol';

export class MembersProgress {
  private stage = '';
  private isLineOpen = false;

  constructor(
    private readonly out: Output,
    private readonly terminal: NodeJS.WriteStream = process.stderr,
  ) {}

  show({ stage, detail }: ChangeProgress): void {
    if (this.terminal.isTTY) {
      const line = escaped(detail === '' ? stage : `${stage}: ${detail}`).slice(
        0,
        (this.terminal.columns || 80) - 1,
      );
      // Return to the start of the line and erase it.
      this.terminal.write(`\r\u001b[2K${line}`);
      this.isLineOpen = true;
    } else if (stage !== this.stage) {
      this.out.log(detail === '' ? stage : `${stage}: ${detail}`);
    }
    this.stage = stage;
  }

  /** Clears the line, so that results and errors start on a clean one. */
  end(): void {
    if (this.isLineOpen) this.terminal.write('\r\u001b[2K');
    this.isLineOpen = false;
  }
}
