/** Lists keys by their prefix, one shard after the other. */
import { EMPTY_BYTES, encodeUtf8 } from '../../../base/index.js';
import {
  OperationKind,
  SCAN_OPERATION,
  SCAN_PAGE,
  type MapShardMessage,
} from '../../../codec/cache/index.js';
import { SCAN_COUNT_MAX } from '../../../kv/index.js';
import { bytesField } from '../bytes-text.js';
import { shardMap } from '../node-calls.js';
import { invalidArgument } from '../request-values.js';
import { jsonResponse } from '../responses.js';
import { binary, integer, list, nullable, object, text, type Route } from '../route.js';
import { KEY_FIELDS } from './batch-route.js';
import { runOne } from './key-routes.js';
import { hasKey } from './watch-route.js';

/** Pages of shards that one request reads at most. */
const PAGES_MAX = 32;
/** The response is encoded in one turn, and a key may take six times its size in JSON. */
const KEY_BYTES_ENOUGH = 256 * 1024;
const COUNT_DEFAULT = 100;

export const SCAN_ROUTE: Route = {
  method: 'GET',
  path: '/v1/keys',
  id: 'scanKeys',
  tag: 'Keys',
  summary: 'List keys by their prefix',
  description:
    'Repeat the request with the cursor of each page, until that is null. Every key that exists from the first page to the last ' +
    'is in one of them, in no useful order. A page may be empty although more follow.',
  query: object(
    {},
    {
      prefix: binary('What the keys begin with.'),
      cursor: text('The cursor of the page before.'),
      count: integer(
        `About how many keys a page should have; ${COUNT_DEFAULT} if it is left out.`,
        1,
        SCAN_COUNT_MAX,
      ),
    },
  ),
  responses: {
    200: {
      description: 'A page of keys.',
      body: object({
        keys: list('The keys.', object({}, KEY_FIELDS)),
        cursor: nullable(text('Where to go on; null after the last page.')),
      }),
    },
  },
  async serve(call) {
    const {
      prefix = EMPTY_BYTES,
      cursor: from = '0.0',
      count = COUNT_DEFAULT,
    } = call.query as { prefix?: Uint8Array; cursor?: string; count?: number };
    const { shards } = await shardMap(call);
    let [place = NaN, cursor = NaN] = /^\d{1,5}\.\d{1,10}$/.test(from) ? from.split('.').map(Number) : [];
    if (!(place < shards.length && cursor <= 0xffff_ffff))
      throw invalidArgument('cursor: expected that of the page before');
    const keys: object[] = [];
    let keyBytes = 0;
    let lookedAt = count;
    for (let pages = 0; pages < PAGES_MAX && keys.length < count && keyBytes < KEY_BYTES_ENOUGH; pages++) {
      const shard = shards[place];
      if (shard === undefined) break;
      const body = SCAN_OPERATION.encode({ prefix, cursor, count: lookedAt });
      const { value } = await runOne(call, (w) => w.ofShard(0, keyIn(shard), OperationKind.scan, body));
      const page = SCAN_PAGE.decode(value);
      for (const key of page.keys) keys.push(bytesField('key', key));
      keyBytes += value.length;
      // A prefix that few keys have needs larger steps.
      if (!page.isLast && page.keys.length < count / 4) lookedAt = Math.min(lookedAt * 4, SCAN_COUNT_MAX);
      cursor = page.cursor;
      if (page.isLast) place++;
    }
    return jsonResponse({ keys, cursor: place < shards.length ? `${place}.${cursor}` : null });
  },
};

/** An operation on a whole shard names any key of it. */
function keyIn(shard: MapShardMessage): Uint8Array {
  for (let number = 0; ; number++) {
    const key = encodeUtf8(String(number));
    if (hasKey(shard, key)) return key;
  }
}
