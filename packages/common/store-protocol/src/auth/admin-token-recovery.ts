/**
 * Admin token recovery: gives the owner of a replica's machine a new admin token. kvctl writes the token's id to a
 * file in the data directory. kvd activates the token and writes its response to the same file. Only the owner can
 * write there, and it cannot be done over the network.
 */

export const ADMIN_RECOVERY_FILE = 'admin-token.json';

export interface AdminRecoveryRequest {
  readonly id: string;
}

/** `refused`: why the request was rejected, or empty if it succeeded. */
export interface AdminRecoveryResponse {
  readonly refused: string;
}
