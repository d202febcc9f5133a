/**
 * Reads a page of a shard's changes for an incremental backup: the keys of the feed's events, with their present values. A reader that
 * has applied all pages up to the end has the shard's state at that position (docs/decisions/0014-change-feed.md).
 */
import { ByteWriter, EMPTY_BYTES, type WallMs } from '../../base/index.js';
import { NO_VALUE, putKeyRecord, KeyRecordKind } from '../../codec/index.js';
import type { FeedReader, Replica } from '../../group/index.js';
import { EventKind, FEED_START, FeedEvents, Item, type FeedPosition } from '../../kv/index.js';
import type { ControlMethods } from '../../ports/index.js';

/** About a thousand events, which take a millisecond. */
const EVENT_BYTES_MAX = 32 * 1024;
/** If the values of these events are larger, fewer events are read. One value that is larger ends the attempt. An answer may be limited to 1 MiB. */
const RECORD_BYTES_MAX = 768 * 1024;
const FEWER_EVENTS = 8;

type Page = ControlMethods['backupChanges']['response'];

const UNKNOWN: Page = { status: 'unknown', records: EMPTY_BYTES, next: FEED_START, timeMs: 0, keys: 0 };

export function readChanges(replica: Replica, after: FeedPosition, wallMs: WallMs): Page {
  const feed = replica.feed.open(() => undefined);
  if (feed === null) return UNKNOWN;
  const page = readPage(feed, after);
  feed.close();
  const { machine } = replica;
  const timeMs = Math.max(wallMs, machine.timestampMs());
  return page === null ? UNKNOWN : { ...page, timeMs, keys: machine.figures?.().items ?? 0 };
}

function readPage(feed: FeedReader, after: FeedPosition): Omit<Page, 'timeMs' | 'keys'> | null {
  for (let bytesMax = EVENT_BYTES_MAX; bytesMax >= 1; bytesMax /= FEWER_EVENTS) {
    const events = new ByteWriter(4096);
    const answer = feed.read(after, bytesMax, events);
    if (answer.kind === 'end') return { status: 'end', records: EMPTY_BYTES, next: answer.next };
    if (answer.kind !== 'changes') return null;
    const records = recordsOf(feed, new FeedEvents().reset(events.view()));
    if (records === 'too_large') continue;
    if (records === 'not_of_keys') return null;
    const { next, newest } = answer;
    return { status: next.version === newest.version ? 'end' : 'more', records, next };
  }
  return null;
}

function recordsOf(feed: FeedReader, event: FeedEvents): Uint8Array | 'too_large' | 'not_of_keys' {
  const w = new ByteWriter(4096);
  const item = new Item();
  while (event.next()) {
    const { kind, database } = event;
    if (kind === EventKind.deleted || kind === EventKind.expired || kind === EventKind.evicted) {
      putKeyRecord(w, KeyRecordKind.delete, database, 0, event, NO_VALUE);
    } else if (kind !== EventKind.set && kind !== EventKind.expiry) {
      return 'not_of_keys';
    } else if (!feed.itemOf(event.hash, event.version, item)) {
      putKeyRecord(w, KeyRecordKind.superseded, database, 0, event, NO_VALUE);
    } else if (w.length + item.valueEnd - item.valueStart > RECORD_BYTES_MAX) {
      return 'too_large';
    } else putKeyRecord(w, KeyRecordKind.put, database, item.expiryMs, event, item);
  }
  return w.view();
}
