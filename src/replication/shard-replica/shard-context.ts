/** The view of a shard's replica that its components get, so that none of them depends on all the others. */
import type { Kv } from '../../shard/kv/index.js';
import type { ReplicaContext } from '../group/index.js';

export interface ShardContext extends ReplicaContext {
  readonly kv: Kv;
  /** How many batches of cleanup a leader may have in flight (background/background-work.ts). */
  readonly batchesInFlightMax: number;
}
