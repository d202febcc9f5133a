/** Breaks the rule: imports the types of a later module, which no compiled file shows. */
import type { Shard } from '../../shard/kv/index.js';

export interface Everything {
  readonly shard: Shard;
}
