/**
 * Admin token recovery: gives the owner of a replica's machine a new admin token. kvctl writes the token's id to a
 * file in the data directory. kvd activates the token and writes its response to the same file. Only the owner can
 * write there, and it cannot be done over the network.
 */

export const OWNER_REQUEST_FILE = 'admin-token.json';

export interface OwnerRequest {
  readonly id: string;
}

/** `refused` is the reason, or empty. */
export interface OwnerResponse {
  readonly refused: string;
}
