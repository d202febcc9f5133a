/** Lists stuck cross-shard transactions, and the keys with the most lock conflicts. */
import type { VNode } from 'preact';

import type { ResponseOf } from '../data/api.js';
import { bytesOfBase64, printable } from '../data/bytes.js';
import { count, duration, percent, whole } from '../data/format.js';
import { useFollowed } from '../data/live.js';
import { linkTo } from '../data/place.js';
import { Card, Loaded, Meter, Notice } from '../parts/basics.js';
import { Table } from '../parts/table.js';

type Transactions = ResponseOf<'transactions'>;

const nameOf = (key: string): string => printable(bytesOfBase64(key));

function lockedKeysOf({ isWholeShard, keyCount, keys }: Transactions['stuck'][number]): VNode {
  if (isWholeShard) return <i class="muted">all keys in the shard</i>;
  if (keys.length === 0) return <i class="muted">{count(keyCount, 'hidden key')} (no read permission)</i>;
  const names = keys.map(nameOf).join(', ');
  return (
    <span class="code clipped" title={names}>
      {names}
      {keyCount > keys.length && <i class="muted"> and {whole(keyCount - keys.length)} more</i>}
    </span>
  );
}

export function TransactionsPage(): VNode {
  return (
    <Loaded from={useFollowed<Transactions>('transactions')}>
      {({ stuck, stuckTotal, conflicts, windowMs, contended }) => (
        <>
          {stuckTotal > 0 && (
            <Notice tone="bad">
              <b>Keys are locked by {count(stuckTotal, 'stuck transaction')}.</b> The locks are released when
              the shard that decides the outcome responds. See <a href={linkTo('overview')}>the doctor</a> for
              the next step.
            </Notice>
          )}
          <Card
            title="Stuck transactions"
            hint="Cross-shard transactions that have held their locks for several seconds"
          >
            <Table
              rows={stuck}
              keyOf={(part) => stuck.indexOf(part)}
              pageRows={10}
              empty="No stuck transactions."
              columns={[
                { title: 'Locked keys', isWide: true, show: lockedKeysOf },
                { title: 'Shard', value: ({ shard }) => shard, format: whole },
                { title: 'Waiting for shard', value: ({ primary }) => primary, format: whole },
                { title: 'Locked for', value: ({ ageMs }) => ageMs, format: duration },
              ]}
            />
          </Card>
          <Card
            title="Lock conflicts"
            hint={`${count(conflicts, 'command')} ran into a locked key in the last ${duration(windowMs)}`}
          >
            <Table
              rows={contended}
              keyOf={(row) => contended.indexOf(row)}
              pageRows={10}
              empty="No conflicts."
              columns={[
                {
                  title: 'Key',
                  show: ({ key, isHidden }) =>
                    isHidden ? (
                      <i class="muted">hidden (no read permission)</i>
                    ) : (
                      <span class="code clipped">{nameOf(key)}</span>
                    ),
                },
                {
                  title: '',
                  isWide: true,
                  show: (row) => (
                    <Meter
                      share={row.conflicts / Math.max(1, contended[0]?.conflicts ?? 0)}
                      label="Conflicts relative to the most contended key"
                      tone="warning"
                    />
                  ),
                },
                { title: 'Share', value: (row) => row.conflicts / Math.max(1, conflicts), format: percent },
                { title: 'Conflicts', value: (row) => row.conflicts, format: whole },
                { title: 'Shard', value: ({ shard }) => shard, format: whole },
              ]}
            />
          </Card>
        </>
      )}
    </Loaded>
  );
}
