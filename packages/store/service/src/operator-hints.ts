/** The commands and flags that the log's messages recommend to an operator of the store. */
import type { OperatorHints } from '@kvd/log-core';

export const OPERATOR_HINTS: OperatorHints = {
  howToAdd: 'add it with kvctl member add',
  howToStart: (replicaId) => `start it with kvd --id ${replicaId} --join`,
  howToRecover: 'stop the replicas and run kvctl recover plan, or restore a backup',
  readmitCommand: 'kvctl member readmit',
  siteOption: '--site',
  mayForce: true,
};
