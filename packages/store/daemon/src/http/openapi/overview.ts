/** The introduction of the OpenAPI document, and the tags that group its operations. */

export const INTRODUCTION = [
  'kvd is a replicated key-value store and log. Every replica accepts every request, and forwards it to the leader ' +
    'if necessary.',
  'Keys and values are byte strings. In JSON they appear as text, or as base64 under another name (`keyBase64`, ' +
    '`valueBase64`) if they are not UTF-8. Lease ids, and integers that may exceed 2^53, are decimal strings.',
  'Lists are streamed as JSON lines (`application/x-ndjson`), and watches as server-sent events. For these, ' +
    '`x-itemSchema` is the schema of one line, or of the data of one event. Each list is also available as one JSON ' +
    'object, from the operation whose id ends in `Json`. Use those in a generated client.',
  'Unknown query parameters and unknown fields in a request are errors. Responses may gain fields in later releases. ' +
    'Every `GET` also supports `HEAD`, except for watches and other endless streams, and backups.',
].join('\n\n');

export const TAGS = {
  keys: 'Read, write, list and search keys.',
  transactions: 'Atomic changes to several keys, and the outcome of an earlier write.',
  history: 'Watch changes, read past changes, restore keys and compact the history.',
  leases:
    'A lease is a time to live (TTL) that a client keeps renewing. When it expires, its keys are deleted.',
  journals: 'Named, append-only logs.',
  queues: 'Add, inspect and manage jobs.',
  workers: 'Take jobs from a queue, and report their results.',
  schedules: 'Add jobs repeatedly, by cron expression or interval.',
  cluster: 'Membership and backups.',
  auth: 'Tokens and their permissions.',
  replica: 'The health, status and metrics of the replica that receives the request.',
  debugging: 'Trace the consensus protocol, and inject faults.',
};

export type Tag = keyof typeof TAGS;
