/**
 * Converts the expiries in a slot migration's records from the source shard's time to the target's, so that each key
 * keeps its remaining time (docs/design/time.md#a-shards-time).
 */
import { ByteReader, ByteWriter, shiftExpiry } from '../../../foundation/base/index.js';
import { Edit, endRecord, forEachRecord, RECORD_LENGTH_BYTES, RecordKind } from '../../protocol/index.js';
import { EXPIRING_HASH_TYPE, shiftPackedFields, shiftTreeField } from '../../store/index.js';

const KINDS_WITH_EXPIRY: readonly number[] = [RecordKind.put, RecordKind.newTrees, RecordKind.editTrees];
const CHECK_BYTES = 12;

/** Returns the records with `shiftMs` added to the expiry of every key and hash field. `records` isn't changed. */
export function shiftRecords(records: Uint8Array, shiftMs: number): Uint8Array {
  if (shiftMs === 0) return records;
  const w = new ByteWriter(records.length);
  const r = new ByteReader(records);
  forEachRecord(records, (start, end, _database, _keyStart, keyEnd) => {
    const kind = records[start + RECORD_LENGTH_BYTES] as number;
    if (!KINDS_WITH_EXPIRY.includes(kind)) return w.bytes(records, start, end);
    const at = w.length + RECORD_LENGTH_BYTES;
    w.bytes(records, start, keyEnd);
    r.reset(records, keyEnd, end);
    w.u64(r.u64());
    w.u64(shiftExpiry(r.u64(), shiftMs));
    const type = r.u8();
    w.u8(type);
    w.u8(r.u8());
    const valueAt = w.length;
    if (type === EXPIRING_HASH_TYPE && kind !== RecordKind.put) shiftEdits(w, r, shiftMs);
    else w.bytes(records, r.position, end);
    if (type === EXPIRING_HASH_TYPE && kind === RecordKind.put) shiftPackedFields(w, valueAt, shiftMs);
    endRecord(w, at);
  });
  return w.view();
}

/** All fields move by the same time, so their ranks don't change. The trees' checksums do, and are left out. */
function shiftEdits(w: ByteWriter, r: ByteReader, shiftMs: number): void {
  let tree = 0;
  while (r.remaining > 0) {
    const start = r.position;
    const edit = r.u8();
    if (edit === Edit.check) {
      r.skip(CHECK_BYTES);
      continue;
    }
    if (edit === Edit.seek) tree = r.u8();
    const isInsert = edit !== Edit.seek && edit !== Edit.remove;
    const operand = edit < Edit.insert ? edit : r.u32();
    if (isInsert) r.skip(operand);
    w.bytes(r.buffer, start, r.position);
    if (isInsert) shiftTreeField(w, w.length - operand, tree, shiftMs);
  }
}
