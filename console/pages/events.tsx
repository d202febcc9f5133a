/** Lists the cluster's events, newest first. */
import type { VNode } from 'preact';
import { useState } from 'preact/hooks';

import type { ResponseOf } from '../data/api.js';
import { sentence, time } from '../data/format.js';
import { useFollowed } from '../data/live.js';
import { Badge, Card, Choice, Loaded, NodeChip, Notice, type Tone } from '../parts/basics.js';
import { Table, type Column } from '../parts/table.js';

type ClusterEvent = ResponseOf<'events'>['events'][number];

const TONES: Readonly<Record<string, Tone>> = { info: 'plain', warning: 'warning', error: 'bad' };
const SHOWN = ['All', 'Warnings and errors'] as const;

const COLUMNS: readonly Column<ClusterEvent>[] = [
  { title: 'Time', value: ({ id }) => id, show: ({ atMs }) => time(atMs) },
  {
    title: 'Kind',
    value: ({ kind }) => kind,
    show: ({ kind, severity }) => (
      <Badge tone={TONES[severity] ?? 'plain'}>{kind.replaceAll('_', ' ')}</Badge>
    ),
  },
  { title: 'Node', value: ({ node }) => node, show: ({ node }) => <NodeChip id={node} /> },
  {
    title: 'Description',
    isWide: true,
    value: ({ text, count }) => sentence(text) + (count > 1 ? ` (${count} times)` : ''),
  },
];

export function EventsPage(): VNode {
  const [shown, setShown] = useState<(typeof SHOWN)[number]>('All');
  return (
    <Loaded from={useFollowed<ResponseOf<'events'>>('events?limit=2000')}>
      {({ events, isStale }) => (
        <Card
          title="Cluster events"
          actions={<Choice label="Severity" options={SHOWN} value={shown} onChange={setShown} />}
        >
          {isStale && (
            <Notice tone="warning">
              The meta group has no leader. This list comes from a single node, so the newest events may be
              missing.
            </Notice>
          )}
          <Table
            rows={events.filter(({ severity }) => shown === 'All' || severity !== 'info').reverse()}
            columns={COLUMNS}
            keyOf={({ id }) => id}
            empty="No matching events."
            filter="Filter by kind or text"
          />
        </Card>
      )}
    </Loaded>
  );
}
