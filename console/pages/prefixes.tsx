/** Shows the hit rate and memory use of each key prefix. */
import type { VNode } from 'preact';

import { may, type ResponseOf } from '../data/api.js';
import { bytesOfBase64, printable, textOf } from '../data/bytes.js';
import { compact, count, duration, percent, size, sum } from '../data/format.js';
import { searchForPrefix } from '../data/key-pattern.js';
import { useFollowed } from '../data/live.js';
import { linkTo } from '../data/place.js';
import { Card, Loaded, Meter, Notice } from '../parts/basics.js';
import { Table } from '../parts/table.js';

type Prefixes = ResponseOf<'prefixes'>;

function nameOf({ prefix, isHidden }: Prefixes['prefixes'][number]): VNode {
  if (prefix === '')
    return <i class="muted">{isHidden ? 'hidden (no read permission)' : 'all other keys'}</i>;
  const bytes = bytesOfBase64(prefix);
  const text = textOf(bytes);
  if (text === null || !may('get')) return <span class="code clipped">{printable(bytes)}</span>;
  return (
    <a class="code clipped" href={linkTo('keys', { search: searchForPrefix(text) })}>
      {printable(bytes)}
    </a>
  );
}

export function PrefixesPage(): VNode {
  return (
    <Loaded from={useFollowed<Prefixes>('prefixes')}>
      {({ prefixes, isSampling, windowMs, missingShards }) => {
        const totalBytes = sum(prefixes, (row) => row.memoryBytes);
        const savedBytes = sum(prefixes, (row) => row.savedBytes);
        const saving = savedBytes === 0 ? '' : ` Compression saves about ${size(savedBytes)} of memory.`;
        const perSecond = (total: number): number => (total * 1000) / Math.max(1000, windowMs);
        const period = windowMs === 0 ? '' : ` Rates cover the last ${duration(windowMs)}.`;
        return (
          <Card
            title="Hit rate and memory by prefix"
            hint={`Estimated from samples. A prefix ends at a key's first colon. Data counts each key once, not once per replica.${saving}${period}`}
          >
            {!isSampling && (
              <Notice tone="warning">Reads aren't measured because the setting keys.sampling is off.</Notice>
            )}
            {missingShards > 0 && (
              <Notice tone="warning">The keys of {count(missingShards, 'shard')} couldn't be counted.</Notice>
            )}
            <Table
              rows={prefixes}
              keyOf={(row) => prefixes.indexOf(row)}
              empty="No keys have been stored or read yet."
              filter="Filter by prefix"
              columns={[
                { title: 'Prefix', value: ({ prefix }) => printable(bytesOfBase64(prefix)), show: nameOf },
                {
                  title: 'Hit rate',
                  value: ({ reads, misses }) => (reads === 0 ? null : 1 - misses / reads),
                  format: percent,
                },
                { title: 'Reads/s', value: ({ reads }) => perSecond(reads), format: compact },
                { title: 'Misses/s', value: ({ misses }) => perSecond(misses), format: compact },
                { title: 'Evictions/s', value: ({ evictedKeys }) => perSecond(evictedKeys), format: compact },
                { title: 'Keys', value: ({ keys }) => keys, format: compact },
                { title: 'Data', value: ({ memoryBytes }) => memoryBytes, format: size },
                { title: 'Saved by compression', value: (row) => row.savedBytes, format: size },
                {
                  title: 'Share of data',
                  isWide: true,
                  show: (row) => <Meter share={row.memoryBytes / totalBytes} label="Share of data" />,
                },
              ]}
            />
          </Card>
        );
      }}
    </Loaded>
  );
}
