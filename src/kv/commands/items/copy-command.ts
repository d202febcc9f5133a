/**
 * Copies a value with its expiry to another key, or moves it there: COPY, RENAME, RENAMENX and MOVE. The new item has a new
 * version.
 */
import { EMPTY_BYTES } from '../../../base/index.js';
import { DATABASE_COUNT } from '../../encoding/command-encoding.js';
import { CopyFlag } from '../../encoding/string-encoding.js';
import { KvError, putError, putInt } from '../../encoding/result.js';
import { EventKind } from '../../feed/feed-events.js';
import { Item } from '../../table/item.js';
import type { CommandContext } from '../command-context.js';
import { expectEnd, malformed, readKey } from '../operands.js';

const COPY_FLAGS = CopyFlag.replace | CopyFlag.move | CopyFlag.sourceRequired;
/** The key and the length of the item that is being moved, for the rules of its prefix. */
const moved = new Item();

/** A key that is moved to itself stays as it is; that counts as a success only with `replace`, as in Redis. */
export function runCopy(context: CommandContext): void {
  const { reader, state, out } = context;
  const { found, draft } = state;
  const flags = reader.u8();
  const database = reader.u8();
  const sourceStart = readKey(reader);
  const sourceEnd = reader.position;
  const targetStart = readKey(reader);
  const targetEnd = reader.position;
  expectEnd(reader);
  if ((flags & ~COPY_FLAGS) !== 0) throw malformed(`copy flags ${flags}`);
  if (database >= DATABASE_COUNT) throw malformed(`database ${database}`);
  context.checkSlot(targetStart, targetEnd);

  if (!context.find(sourceStart, sourceEnd)) {
    if ((flags & CopyFlag.sourceRequired) !== 0) return putError(out, KvError.noSuchKey);
    return putInt(out, 0);
  }
  const version = found.version;
  const sourceDatabase = state.database;
  const isMove = (flags & CopyFlag.move) !== 0;
  /** A key that is moved takes no more memory, unless it comes from disk. */
  const needsMemory = !isMove || found.isCold;
  draft.setValue(found.valueBytes, found.valueStart, found.valueEnd);
  draft.expiryMs = found.expiryMs;
  state.select(database);
  const exists = context.find(targetStart, targetEnd);
  const isSame = exists && found.version === version;
  if (isSame || (exists && (flags & CopyFlag.replace) === 0)) {
    draft.release();
    return putInt(out, isSame && (flags & CopyFlag.replace) !== 0 ? 1 : 0);
  }
  const length = draft.valueEnd - draft.valueStart;
  if (needsMemory && !context.hasMemoryFor(length)) {
    draft.release();
    return putError(out, KvError.outOfMemory);
  }
  context.chargeBytes(length);
  draft.setKey(reader.buffer, targetStart, targetEnd);
  moved.setKey(reader.buffer, sourceStart, sourceEnd);
  moved.setValue(EMPTY_BYTES, 0, length);
  state.putDraft(isMove ? moved : null);
  moved.release();
  draft.release();
  state.select(sourceDatabase);
  if (isMove && context.find(sourceStart, sourceEnd)) state.removeFound(EventKind.deleted);
  putInt(out, 1);
}
