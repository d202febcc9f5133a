/** Lists the slow commands of all nodes, newest first. */
import type { VNode } from 'preact';

import type { ResponseOf } from '../data/api.js';
import { bytesOfBase64, printable } from '../data/bytes.js';
import { latency, time } from '../data/format.js';
import { useFollowed } from '../data/live.js';
import { Card, Loaded, NodeChip } from '../parts/basics.js';
import { Table, type Column } from '../parts/table.js';

type Command = ResponseOf<'slowCommands'>['commands'][number];

const argumentsOf = ({ args }: Command): string =>
  args.map((bytes) => printable(bytesOfBase64(bytes))).join(' ');

const COLUMNS: readonly Column<Command>[] = [
  { title: 'Time', value: ({ atMs }) => atMs, show: ({ atMs }) => time(atMs) },
  { title: 'Duration', value: ({ durationMicros }) => durationMicros / 1000, format: latency },
  {
    title: 'Command',
    isWide: true,
    value: (row) => `${row.command} ${argumentsOf(row)}`,
    show: (row) => (
      <span class="code clipped" title={argumentsOf(row)}>
        <b>{row.command.toUpperCase()}</b>{' '}
        {row.isHidden ? <i class="muted">arguments hidden (no read permission)</i> : argumentsOf(row)}
      </span>
    ),
  },
  { title: 'Node', value: ({ node }) => node, show: ({ node }) => <NodeChip id={node} /> },
  { title: 'User', value: ({ user }) => user },
  {
    title: 'Client',
    value: ({ clientName, address }) => `${clientName} ${address}`,
    show: ({ clientName, address }) => (
      <>
        {clientName}
        <small class="muted">{address}</small>
      </>
    ),
  },
  { title: 'Protocol', value: ({ protocol }) => protocol },
];

export function SlowCommandsPage(): VNode {
  return (
    <Loaded from={useFollowed<ResponseOf<'slowCommands'>>('slow-commands?limit=200')}>
      {({ commands }) => (
        <Card
          title="Recent slow commands on all nodes"
          hint="The duration is measured from reading a command to sending its reply."
        >
          <Table
            rows={commands}
            columns={COLUMNS}
            keyOf={({ node, id }) => `${node} ${id}`}
            empty="No slow commands."
            filter="Filter by command, key, user or client"
          />
        </Card>
      )}
    </Loaded>
  );
}
