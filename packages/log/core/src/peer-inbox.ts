/** Dispatches each peer message to the component of the replica that handles it. */
import type { Identity, WriteNumber, Message } from '@kvd/paxos';
import type { ReplicaComponents } from './components.js';
import type { MessageOf, PeerMessage } from './wire/peer-messages.js';
import type { LogRepairer } from './log/log-repairer.js';
import type { ChangeNotifier } from './change-notifier.js';
import { ForwardDeduplicator } from './requests/forward-deduplicator.js';
import type { CatchUpReporter } from './state/catch-up-reporter.js';
import { NO_WRITE_NUMBER } from './peers/peer-traffic.js';
import type { ServiceMessage } from './wire/peer-codec.js';

export interface PeerInboxDependencies
  extends Pick<
    ReplicaComponents,
    | 'ports'
    | 'steps'
    | 'node'
    | 'traffic'
    | 'buffers'
    | 'membership'
    | 'stateManager'
    | 'requests'
    | 'sites'
    | 'freshness'
    | 'service'
  > {
  readonly repairer: LogRepairer;
  readonly notifier: Pick<ChangeNotifier, 'updatePeers'>;
  readonly catchUpReporter: Pick<CatchUpReporter, 'onLinkBacklogged'>;
}

export class PeerInbox {
  readonly forwardDeduplicator = new ForwardDeduplicator();

  constructor(private readonly deps: PeerInboxDependencies) {}

  /**
   * The messages are described in wire/peer-messages.ts. `writeNumber` is the number of the sender's last synced write.
   */
  dispatch(from: Identity, writeNumber: WriteNumber, message: PeerMessage | ServiceMessage): void {
    const { stateManager, node, membership, sites, freshness, service, traffic } = this.deps;
    if (!service.codec.isLogMessage(message)) return service.onPeerMessage(from, message);
    switch (message.type) {
      // A client's request that a follower passes on to the leader. `forward-asked` also names its sender.
      case 'forward':
      case 'forward-asked':
        if (this.forwardDeduplicator.recordIfNew(from.replicaId, message.forwardId))
          service.onForwarded(from, message, traffic.forwardSink(from.replicaId));
        return;
      case 'forward-answer':
        this.onForwardResponse(from, writeNumber, message);
        return;
      case 'snapshot-fetch':
      case 'snapshot-chunk':
      case 'snapshot-agreed':
      case 'snapshot-gone':
        stateManager.onPeerMessage(from.replicaId, message);
        return;
      case 'repair-request':
        return this.deps.repairer.onRequest(from.replicaId, message);
      case 'repair-reply':
        return this.deps.repairer.onReply(from.replicaId, message);
      case 'report':
        // The core checks every write number, to detect a peer whose data directory was rolled back to an older copy.
        node.step({ type: 'write-number-heard', from, writeNumber });
        membership.onReport(from, message);
        return;
      // A message for the program that hosts this replica, not for the replica itself.
      case 'owner-message':
        this.deps.ports.listeners?.onHostMessage?.(from.replicaId, message.topic, message.body);
        return;
      // The leader says that this replica was removed from the cluster.
      case 'dismissed':
        membership.onDismissed(message);
        return;
      case 'ping':
        sites.onPing(from, message);
        return;
      case 'pong':
        sites.onPong(from, message);
        return;
      case 'manual-transfer':
        membership.preference.onManualTransfer();
        return;
      case 'cannot-lead':
        membership.progress.eligibility.onCannotLead(from);
        return;
      case 'freshness-request':
        freshness.prover.onRequest(from.replicaId, message);
        return;
      case 'freshness-proof':
        freshness.onProof(message);
        return;
      case 'catch-up-progress':
        service.onPeerMessage(from, message);
        return;
      case 'accept':
        return this.stepCore(from, writeNumber, this.deps.buffers.withHeldValue(message));
      default:
        this.stepCore(from, writeNumber, message);
    }
  }

  /** Handles a message of the Paxos protocol itself. */
  private stepCore(from: Identity, writeNumber: WriteNumber, message: Message): void {
    const { steps, stateManager, node, membership, notifier, freshness } = this.deps;
    if (message.type === 'take-over')
      steps.setCampaignReason(`replica ${from.replicaId} handed over to it`, 'transfer');
    stateManager.onPeerMessage(from.replicaId, message);
    steps.onMessage(from.replicaId, message);
    const screened = stateManager.divergence.poller.screen(message);
    if (screened === null) return;
    node.step({ type: 'message', from, writeNumber, message: screened });
    if (message.type === 'heartbeat') {
      membership.onHeartbeat();
      freshness.onHeartbeat(from.replicaId);
      // Only a heartbeat that has overtaken a backlog has no write number (peer-traffic.ts).
      if (writeNumber === NO_WRITE_NUMBER) this.deps.catchUpReporter.onLinkBacklogged();
    }
    if (message.type === 'heartbeat-answer' || message.type === 'eager-answer')
      freshness.prover.onHeartbeatResponse();
    if (message.type === 'chosen' && membership.onChosen(message.entries)) notifier.updatePeers();
  }

  /**
   * Handles the leader's response to a request that we forwarded. The client gets it only once we have applied the log
   * through `appliedThrough`, so the Paxos core is first told that those slots are chosen.
   */
  private onForwardResponse(
    from: Identity,
    writeNumber: WriteNumber,
    reply: MessageOf<'forward-answer'>,
  ): void {
    const { forwardId, response, ballot, appliedThrough } = reply;
    // The ballot is zero if the sender no longer leads. It then cannot send a leader's `notice`.
    const message: Message =
      ballot.counter > 0
        ? { type: 'notice', ballot, chosenThrough: appliedThrough }
        : { type: 'chosen', entries: [], chosenThrough: appliedThrough };
    this.deps.node.step({ type: 'message', from, writeNumber, message });
    this.deps.requests.onForwardReply(from.replicaId, forwardId, response, appliedThrough);
  }
}
