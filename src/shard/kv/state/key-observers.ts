/** How a node learns about uses of keys that the change feed doesn't show (docs/design/data.md#facts-for-scripts). */
import type { Arguments } from '../../protocol/index.js';

/** What a script of a client with CLIENT TRACKING has done. Its keys are valid during the call. */
export type ScriptKeyUse =
  | { readonly kind: 'read'; readonly key: Uint8Array }
  /** The script has read too many keys to report. */
  | { readonly kind: 'readMany' }
  /** The key's changes with versions in `(afterVersion, lastVersion]` are the script's. */
  | {
      readonly kind: 'wrote';
      readonly key: Uint8Array;
      readonly afterVersion: number;
      readonly lastVersion: number;
    };

/** All of a node's shards share one. The functions are called during requests, and must not use any shard. */
export class KeyObservers {
  /** The key in argument `keyAt` is missing. Only the replica that replies calls it. */
  onMiss: ((commandName: string, args: Arguments, keyAt: number, database: number) => void) | null = null;
  /** Whether the change feeds should record which hash fields change. */
  wantsFields = false;
  /** Every replica that runs the script calls it. */
  onScriptKey: ((client: number, use: ScriptKeyUse) => void) | null = null;
}
