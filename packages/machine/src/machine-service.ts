/** The components that work on an application's machine, and the hooks that drive them. A witness has none. */
import type { ReplicatedLog } from '@kvd/log';
import type { Identity } from '@kvd/paxos';
import type { Call } from './calls/call.js';
import { OutcomeFinder } from './calls/outcome-finder.js';
import { Reader } from './calls/reader.js';
import { Submitter } from './calls/submitter.js';
import type { MachinePorts } from './ports.js';
import type { MachineState } from './state/machine-state.js';
import { VersionManager } from './version-manager.js';
import type { Message } from './wire.js';

export class MachineService {
  readonly submitter: Submitter;
  readonly reader: Reader;
  readonly versions: VersionManager;
  private readonly finder: OutcomeFinder;

  constructor(
    private readonly log: ReplicatedLog,
    private readonly state: MachineState,
    private readonly ports: MachinePorts,
  ) {
    this.finder = new OutcomeFinder(log, state);
    this.submitter = new Submitter(log, state, ports, this.finder);
    this.reader = new Reader(log, state, ports.steadyMs);
    this.versions = new VersionManager(log, state);
    state.listenerOf = this.submitter.listenerOf;
  }

  get hasPendingCalls(): boolean {
    return this.submitter.pendingCommands > 0 || this.reader.pendingReads > 0;
  }

  get calls(): readonly Call<unknown>[] {
    return [...this.submitter.calls, ...this.reader.calls, ...this.finder.calls];
  }

  pump(): void {
    this.submitter.pump();
    this.reader.pump();
  }

  tick(): void {
    this.versions.tick();
    this.submitter.tick();
    this.reader.tick();
    this.finder.tick(this.ports.steadyMs());
    if (this.state.needsFlush) this.log.stateManager.applier.flush();
  }

  onPeerMessage(from: Identity, message: Message): void {
    if (message.type === 'version-report') this.versions.onReport(from, message);
    else if (message.type === 'outcome-query') this.finder.onQuery(from.replicaId, message);
    else if (message.type === 'outcome-reply') this.finder.onReply(from.replicaId, message);
  }
}
