/**
 * The view of a shard that commands get. It exposes only what is identical on all replicas, so a command that reads
 * anything else doesn't compile. For example, it hides access statistics, the change feed and the table's layout.
 *
 * Add a member only if it returns the same value on every replica, even after a restart or after loading a snapshot.
 */
import type { Rule } from '../rules/rule.js';
import type { ShardRules } from '../rules/shard-rules.js';
import type { StoredItem, Table } from '../../store/index.js';
import type { ShardState } from './shard-state.js';
import type { UnacknowledgedPops } from '../sessions/unacknowledged-pops.js';

export interface ReplicatedRule extends Pick<
  Rule,
  'options' | 'usage' | 'index' | 'ttlMs' | 'ceilingBytes' | 'hasTier' | 'hasMemoryFor' | 'onWriteRejected'
> {
  readonly parent: ReplicatedRule | null;
}

export interface ReplicatedRules extends Pick<
  ShardRules,
  | 'version'
  | 'hasLimits'
  | 'indexes'
  | 'indexChargeOf'
  | 'areLimitsSuspended'
  | 'mayEvict'
  | 'isExcess'
  | 'mayDemote'
  | 'isToDemote'
  | 'mayPersist'
  | 'changesWrites'
> {
  readonly hasTier: boolean;
  readonly list: readonly ReplicatedRule[];
  match(bytes: Uint8Array, start: number, end: number): ReplicatedRule | null;
  ruleOf(item: StoredItem): ReplicatedRule | null;
}

type Fields =
  | 'clusterVersion'
  | 'keepsResults'
  | 'timestampMs'
  | 'wallOffset'
  | 'clock'
  | 'lastVersion'
  | 'budget'
  | 'readOnly'
  | 'scripts'
  | 'transactions'
  | 'watches';
type Ownership =
  | 'ownership'
  | 'slotMigration'
  | 'placements'
  | 'links'
  | 'ownsAllSlots'
  | 'ownsAnySlot'
  | 'ownsSlot'
  | 'ownsKey'
  | 'isSealedKey'
  | 'isOrphaned'
  | 'mayChange';
type Reads =
  | 'database'
  | 'select'
  | 'hash'
  | 'lookupHash'
  | 'lookupWasCold'
  | 'find'
  | 'loadFound'
  | 'findStored'
  | 'findVersion'
  | 'isLive'
  | 'scan'
  | 'earnForScans';
type Sizes =
  | 'charge'
  | 'leases'
  | 'hasRoomForResults'
  | 'valueLengthOf'
  | 'decompressedLengthOf'
  | 'hasRoomInMemory'
  | 'roomToKeep';
type ItemWrites =
  | 'putDraft'
  | 'arriving'
  | 'storeArriving'
  | 'canEditFound'
  | 'editFound'
  | 'copyBorrowedValues'
  | 'forestToEdit'
  | 'putFoundWithExpiry'
  | 'removeFound'
  | 'removeMissing'
  | 'moveFound';
type ShardWrites = 'clear' | 'clearAll' | 'swap' | 'replaceRules' | 'beginNewHistory';
type Request =
  | 'work'
  | 'limits'
  | 'isDraining'
  | 'messages'
  | 'canRollBack'
  | 'savepoint'
  | 'releaseSavepoint'
  | 'rollBack'
  | 'countReads'
  | 'touch'
  | 'noteRead'
  | 'countUse'
  | 'setIdleSeconds'
  | 'reportMiss'
  | 'noteField'
  | 'noteExpiredFields'
  | 'reportFields'
  | 'discardFields'
  | 'reportScriptKey'
  | 'onLookup';

export interface ReplicatedState extends Pick<
  ShardState,
  Fields | Ownership | Reads | Sizes | ItemWrites | ShardWrites | Request
> {
  readonly found: StoredItem;
  readonly draft: StoredItem;
  readonly rules: ReplicatedRules;
  readonly sessions: { readonly pops: Pick<UnacknowledgedPops, 'bySession'> };
  readonly table: Pick<Table, 'itemCount' | 'prefetch'>;
  readonly databases: {
    readonly itemsInMemory: number;
    coldItemsOf(database: number): { withHash(hash: number): readonly StoredItem[] } | null;
  };
}
