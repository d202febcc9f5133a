/** Lists the most frequently used keys and the largest keys. */
import type { VNode } from 'preact';

import type { ResponseOf } from '../data/api.js';
import { bytesOfBase64, printable } from '../data/bytes.js';
import { compact, duration, percent, size, whole, keysText } from '../data/format.js';
import { useFollowed } from '../data/live.js';
import { Card, KeyLink, Loaded, Meter } from '../parts/basics.js';
import { Table } from '../parts/table.js';

type TopKeys = ResponseOf<'topKeys'>;
type Named = Pick<TopKeys['hot'][number], 'key' | 'keyBytes' | 'isHidden' | 'database'>;

/** Links to the Keys page if possible. That page only covers database 0, and needs the complete key. */
function nameOf({ key, keyBytes, isHidden, database }: Named): VNode {
  if (isHidden) return <i class="muted">hidden (no read permission)</i>;
  const bytes = bytesOfBase64(key);
  if (database === 0 && bytes.length === keyBytes) return <KeyLink bytes={bytes} />;
  return (
    <span class="code clipped">
      {database !== 0 && `database ${database}: `}
      {printable(bytes)}
      {bytes.length < keyBytes && '…'}
    </span>
  );
}

export function HotKeysPage(): VNode {
  return (
    <Loaded from={useFollowed<TopKeys>('top-keys?limit=50&withBigKeys=true')}>
      {({ hot, big, isSampling, windowMs, reads, writes, searchedKeys, totalKeys }) => {
        const perSecond = (number: number): number => (number * 1000) / Math.max(1, windowMs);
        const busiest = Math.max(...hot.map((key) => key.reads + key.writes));
        const largest = Math.max(...big.map((key) => key.valueBytes));
        return (
          <>
            <Card title="Hot keys" hint={`Estimated from a sample of the last ${duration(windowMs)}`}>
              <Table
                rows={hot}
                keyOf={(key) => hot.indexOf(key)}
                pageRows={10}
                empty={isSampling ? 'No hot keys right now.' : 'The setting keys.sampling is off.'}
                columns={[
                  { title: 'Key', show: nameOf },
                  {
                    title: '',
                    isWide: true,
                    show: (key) => (
                      <Meter
                        share={(key.reads + key.writes) / busiest}
                        label="Usage relative to the hottest key"
                        tone="warning"
                      />
                    ),
                  },
                  {
                    title: 'Share',
                    value: (key) => (key.reads + key.writes) / Math.max(1, reads + writes),
                    format: percent,
                  },
                  { title: 'Reads/s', value: (key) => perSecond(key.reads), format: compact },
                  { title: 'Misses/s', value: (key) => perSecond(key.misses), format: compact },
                  { title: 'Writes/s', value: (key) => perSecond(key.writes), format: compact },
                  { title: 'Size', value: (key) => key.valueBytes || null, format: size },
                  { title: 'Shard', value: (key) => key.shard, format: whole },
                ]}
              />
            </Card>
            <Card
              title="Big keys"
              hint={
                searchedKeys < totalKeys
                  ? `Searching: ${whole(searchedKeys)} of ${keysText(totalKeys)} so far`
                  : `The largest keys out of ${keysText(totalKeys)}`
              }
            >
              <Table
                rows={big}
                keyOf={(key) => big.indexOf(key)}
                pageRows={10}
                empty="No keys found yet."
                columns={[
                  { title: 'Key', show: nameOf },
                  {
                    title: '',
                    isWide: true,
                    show: (key) => (
                      <Meter share={key.valueBytes / largest} label="Size relative to the largest key" />
                    ),
                  },
                  { title: 'Type', value: (key) => key.type },
                  { title: 'Size', value: (key) => key.valueBytes, format: size },
                  {
                    title: 'TTL',
                    value: (key) => (key.expiresMs === 0 ? null : Math.max(0, key.expiresMs - Date.now())),
                    format: duration,
                  },
                  { title: 'Shard', value: (key) => key.shard, format: whole },
                ]}
              />
            </Card>
          </>
        );
      }}
    </Loaded>
  );
}
