/** Lists the client connections of all nodes, busiest first. */
import type { VNode } from 'preact';

import type { ResponseOf } from '../data/api.js';
import { count, duration, NONE, size, whole } from '../data/format.js';
import { useFollowed } from '../data/live.js';
import { Badge, Card, Loaded, NodeChip } from '../parts/basics.js';
import { Table, type Column } from '../parts/table.js';

type Client = ResponseOf<'clients'>['clients'][number];

/** Nodes only track these fields for Redis clients. */
const ofRedis = (field: 'idleMs' | 'pendingCommands' | 'unsentBytes') => (client: Client) =>
  client.protocol === 'resp' ? client[field] : null;

const COLUMNS: readonly Column<Client>[] = [
  {
    title: 'Address',
    value: ({ address }) => address,
    show: ({ address }) => <span class="code">{address}</span>,
  },
  { title: 'Name', value: ({ name, library }) => name || library || NONE, isWide: true },
  { title: 'User', value: ({ user }) => user },
  { title: 'Protocol', value: ({ protocol }) => protocol, show: ({ protocol }) => <Badge>{protocol}</Badge> },
  { title: 'Node', value: ({ node }) => node, show: ({ node }) => <NodeChip id={node} /> },
  { title: 'Last command', value: ({ lastCommand }) => lastCommand || NONE },
  { title: 'Pending commands', value: ofRedis('pendingCommands'), format: whole },
  { title: 'Unsent', value: ofRedis('unsentBytes'), format: size },
  { title: 'Idle', value: ofRedis('idleMs'), format: duration },
  { title: 'Age', value: ({ ageMs }) => ageMs, format: duration },
];

export function ClientsPage(): VNode {
  return (
    <Loaded from={useFollowed<ResponseOf<'clients'>>('clients?limit=1000')}>
      {({ clients, total }) => (
        <Card
          title={count(total, 'connection')}
          hint={total > clients.length && `Showing the ${whole(clients.length)} busiest.`}
        >
          <Table
            rows={clients}
            columns={COLUMNS}
            keyOf={(client) => clients.indexOf(client)}
            empty="No clients are connected."
            filter="Filter by address, name, user or command"
          />
        </Card>
      )}
    </Loaded>
  );
}
