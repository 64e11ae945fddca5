/** The TLS settings of a replica, and the TLS status that it reports. */
import type { TlsPaths } from './credentials.js';

export interface TlsSettings {
  readonly paths: TlsPaths;
  /** `accept` also allows incoming and outgoing connections without TLS, for migrating a cluster. */
  readonly mode: 'require' | 'accept';
  /** Whether clients must present a certificate issued by the CA (mutual TLS). */
  readonly clients: 'optional' | 'required';
  /** Hosts that have a replica's rights besides the members' (peer-names.ts). Absent if there are none. */
  readonly peerNames?: readonly string[];
  /** The clients under a CA that is not the cluster's own (client-names.ts). Absent if there are none. */
  readonly clientNames?: readonly string[];
}

/** The TLS section of /v1/status. Times are in ISO 8601. */
export interface TlsReport {
  readonly mode: TlsSettings['mode'];
  readonly clients: TlsSettings['clients'];
  readonly certExpires: string;
  readonly caExpires: string;
  /** Why others will reject the certificate, or why new files are not being used. Empty if there is no problem. */
  readonly problem: string;
}
