/** The stored form of an erasure. Without the capability `erasure-guards` it has only the fields that clients see. */
import {
  type Codec,
  type Erasure,
  erasureFields,
  optional,
  OWNER_BYTES_MAX,
  record,
  type Revision,
  str,
  uint,
} from '@kvd/store-protocol';
import { extendedRecord } from '@kvd/storage';

/** The highest revision and the latest time among the erasures whose records were removed (E6). */
export interface ForgottenErasures {
  readonly revision: Revision;
  readonly wallMs: number;
}

interface StoredFields {
  /** The token whose quota the record counts against (`Principal.owner`). Empty if there is none. */
  readonly owner: string;
  /** Set in the record that follows the removed ones. */
  readonly forgotten: ForgottenErasures | null;
}

export type ErasureRecord = Erasure & StoredFields;

export const erasureRecordCodec: Codec<ErasureRecord> = extendedRecord<Erasure, StoredFields>(
  'erasure',
  erasureFields,
  {
    owner: str('owner', OWNER_BYTES_MAX),
    forgotten: optional(
      record('forgotten erasures', { revision: uint('revision'), wallMs: uint('wall time') }),
    ),
  },
  () => ({ owner: '', forgotten: null }),
  ({ owner, forgotten }) => owner === '' && forgotten === null,
);
