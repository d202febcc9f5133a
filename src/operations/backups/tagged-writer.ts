/** Restores the SDK's tagged values into a cluster that is serving clients (docs/design/copies.md#tagged-values). */
import { copyBytes } from '../../foundation/base/index.js';
import { writeWithCurrentTags, type CacheClient, type CopiedValue } from '../../client/index.js';
import { KeyRecordKind, plainBytesOfValue, viewOfValue } from '../../replication/codec/index.js';
import { compressedFormOf } from '../compression.js';
import { isTagged, type CopiedTags } from '../copied-tags.js';
import { isCollection, viewOfString, type RecordSink } from './key-selection.js';
import type { KeyWriter } from './restore-keys.js';

/** Tagged values are held until they have this size, because each group of them is written before the next. */
const HELD_BYTES_MAX = 1024 * 1024;

interface HeldValue extends CopiedValue {
  readonly kind: KeyRecordKind;
  readonly database: number;
  readonly ms: number;
  readonly wasCompressed: boolean;
}

/** Passes all keys to `writer`, the tagged values with the generations that their tags have now. */
export class TaggedWriter implements KeyWriter {
  private readonly held: HeldValue[] = [];
  private heldBytes = 0;

  /** `nowMs` is the cluster's time when the restore began. */
  constructor(
    private readonly writer: KeyWriter,
    private readonly cache: CacheClient,
    private readonly tags: CopiedTags,
    private readonly nowMs: number,
  ) {}

  readonly add: RecordSink = (kind, database, ms, key, value, shiftMs) => {
    const plain = isCollection(value) ? null : plainBytesOfValue(value);
    if (plain === null || !isTagged(database, plain))
      return this.writer.add(kind, database, ms, key, value, shiftMs);
    this.held.push({
      ...{ kind, database, ms },
      key: copyBytes(key.keyBytes, key.keyStart, key.keyEnd),
      value: copyBytes(plain),
      wasCompressed: value.isCompressed === true,
      ttlMs: kind === KeyRecordKind.putWithTtl ? ms : ms === 0 ? Infinity : ms - this.nowMs,
    });
    this.heldBytes += key.keyEnd - key.keyStart + plain.length;
  };

  send(): Promise<void> {
    return this.heldBytes < HELD_BYTES_MAX ? this.writer.send() : this.flush();
  }

  flush(): Promise<void> {
    const values = this.held.splice(0);
    this.heldBytes = 0;
    return writeWithCurrentTags(this.cache, values, this.tags.markerOf, (renewed) => {
      for (const [i, { kind, database, ms, key, wasCompressed }] of values.entries()) {
        const view = viewOfString(key, renewed[i] as Uint8Array);
        const compressed = wasCompressed ? compressedFormOf(view.valueBytes) : null;
        this.writer.add(kind, database, ms, view, compressed === null ? view : viewOfValue(compressed, true));
      }
      return this.writer.flush();
    });
  }
}
