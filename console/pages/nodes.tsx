/** Shows the nodes grouped by zone, and in a table with their load and available actions. */
import type { VNode } from 'preact';

import { shardCounterOf } from '../../src/operations/health.js';
import type { NodeInfo } from '../../src/foundation/ports/index.js';
import { useCell } from '../data/cell.js';
import { compact, count, latency, NONE, size, whole, wholePercent } from '../data/format.js';
import { streamProblem, useCluster, useLoad, type NodeLoad } from '../data/live.js';
import { goTo, linkTo, usePlace } from '../data/place.js';
import { Badge, Card, Loaded, NodeChip, type Tone } from '../parts/basics.js';
import { PlanButton } from '../parts/plans.js';
import { Table, type Column } from '../parts/table.js';
import { CpuMeter, MemoryMeter } from '../parts/usage.js';

/** In larger clusters, each node is drawn as a small square. */
const TILES_MAX = 24;

const TONES: Readonly<Record<string, Tone>> = {
  up: 'good',
  unreachable: 'warning',
  down: 'bad',
  unknown: 'plain',
};

interface Row extends NodeInfo {
  readonly load: NodeLoad | undefined;
  readonly isCoordinator: boolean;
  readonly hasMetaReplica: boolean;
  /**
   * The node's health. `down` means that the coordinator has lost contact with it. `unreachable` means that it didn't
   * respond to the node that serves the console.
   */
  readonly condition: string;
  readonly tone: Tone;
  /** Why the node didn't report its load. A node that reads its checkpoints gives its progress. */
  readonly whySilent: string | undefined;
}

const COLUMNS: readonly Column<Row>[] = [
  { title: 'Node', value: ({ id }) => id, show: ({ id }) => <NodeChip id={id} /> },
  {
    title: 'State',
    value: ({ condition }) => condition,
    show: ({ condition, tone }) => <Badge tone={tone}>{condition}</Badge>,
  },
  {
    title: 'Address',
    isWide: true,
    value: ({ addresses, labels }) => [addresses.grpc, ...labels].join(' '),
    show: ({ addresses, labels, isCoordinator, hasMetaReplica, unreachableFrom, whySilent }) => (
      <>
        <span class="code">{addresses.grpc}</span>
        <small class="muted">
          {[
            ...labels,
            ...(isCoordinator ? ['coordinator'] : hasMetaReplica ? ['meta group'] : []),
            ...(whySilent?.includes('loading') === true ? [whySilent] : []),
            ...(unreachableFrom.length > 0
              ? [`unreachable from ${count(unreachableFrom.length, 'node')}`]
              : []),
          ].join(' · ')}
        </small>
      </>
    ),
  },
  { title: 'Replicas', value: ({ replicas }) => replicas, format: whole },
  { title: 'Leaders', value: ({ leaders }) => leaders, format: whole },
  { title: 'Requests/s', value: ({ load }) => load?.requestsPerSecond, format: compact },
  { title: 'p99', value: ({ load }) => load?.p99Ms, format: latency },
  { title: 'Lag', value: ({ load }) => load?.lagEntries, format: compact },
  { title: 'CPU', value: ({ load }) => load?.cpuCores, format: wholePercent },
  {
    title: 'Memory',
    value: ({ load }) => load?.residentBytes,
    format: size,
    show: ({ load }) => (
      <>
        {size(load?.residentBytes)}
        {load && load.residentLimitBytes > 0 && (
          <small class="muted"> of {size(load.residentLimitBytes)}</small>
        )}
      </>
    ),
  },
  { title: 'Data', value: ({ load }) => load?.dataBytes, format: size },
  { title: 'Free disk', value: ({ load }) => load?.diskFreeBytes, format: size },
  {
    title: '',
    show: ({ id: node, state }) => (
      <div class="actions">
        {state === 'joining' && <PlanButton label="Admit" request={{ action: 'admit', node }} />}
        {state === 'up' && <PlanButton label="Drain" request={{ action: 'drain', node }} />}
        {state.startsWith('drain') && <PlanButton label="Undrain" request={{ action: 'undrain', node }} />}
        <PlanButton label="Remove" request={{ action: 'remove', node }} />
      </div>
    ),
  },
];

export function NodesPage(): VNode {
  const cluster = useCluster();
  const { data: load } = useLoad();
  const isStale = useCell(streamProblem) !== '';
  const chosen = Number(usePlace().parameters.get('node'));
  const loads = new Map(load?.nodes.map((node) => [node.id, node]));
  const silent = new Map(load?.silent.map(({ id, message }) => [id, message]));
  return (
    <Loaded from={cluster}>
      {({ nodes, shards, coordinator }) => {
        const countsOf = shardCounterOf({ shards });
        const metaReplicas = shards.find(({ id }) => id === 0)?.replicas ?? [];
        const rows = nodes
          .filter(({ state }) => state !== 'removed')
          .map((node): Row => {
            const known = !node.isAlive ? 'down' : silent.has(node.id) ? 'unreachable' : node.state;
            const condition = isStale && known === 'up' ? 'unknown' : known;
            return {
              ...node,
              ...countsOf(node.id),
              hasMetaReplica: metaReplicas.some((replica) => replica.node === node.id),
              load: loads.get(node.id),
              isCoordinator: node.id === coordinator,
              condition,
              tone: TONES[condition] ?? 'busy',
              whySilent: silent.get(node.id),
            };
          });
        return (
          <>
            <Zones rows={rows} />
            <Card
              title={chosen ? `Node ${chosen}` : count(rows.length, 'node')}
              actions={
                chosen ? (
                  <button onClick={() => goTo('nodes')}>Show all</button>
                ) : (
                  <PlanButton label="Rebalance" request={{ action: 'rebalance' }} />
                )
              }
            >
              <Table
                rows={rows.filter(({ id }) => !chosen || id === chosen)}
                columns={COLUMNS}
                keyOf={({ id }) => id}
                empty="Node not found."
                filter="Filter by address, label or state"
              />
            </Card>
          </>
        );
      }}
    </Loaded>
  );
}

/** Groups the nodes by their first label, which is their widest failure domain. */
function Zones({ rows }: { rows: readonly Row[] }): VNode {
  const zones = new Map<string, Row[]>();
  for (const row of rows) {
    const zone = row.labels[0] ?? 'No zone';
    zones
      .set(zone, zones.get(zone) ?? [])
      .get(zone)
      ?.push(row);
  }
  // If the first label is a host name, grouping by it would create a card for every node.
  const shown =
    zones.size > TILES_MAX
      ? [['All zones', rows] as const]
      : [...zones].sort(([a], [b]) => a.localeCompare(b));
  return (
    <div class="zones">
      {shown.map(([zone, members]) => (
        <Card
          key={zone}
          title={zone}
          actions={
            members.every(({ condition }) => condition !== 'unknown') && (
              <span class="muted">
                {
                  members.filter(({ condition }) => condition !== 'down' && condition !== 'unreachable')
                    .length
                }{' '}
                of {members.length} up
              </span>
            )
          }
        >
          {rows.length <= TILES_MAX ? (
            <div class="tiles">
              {members.map((row) => (
                <Tile key={row.id} row={row} />
              ))}
            </div>
          ) : (
            <div class="squares">
              {members.map(({ id, tone, condition }) => (
                <a
                  key={id}
                  class={tone}
                  href={linkTo('nodes', { node: String(id) })}
                  title={`Node ${id}: ${condition}`}
                  tabIndex={tone === 'good' ? -1 : 0}
                />
              ))}
            </div>
          )}
        </Card>
      ))}
    </div>
  );
}

function Tile({ row: { id, condition, tone, load, leaders, replicas } }: { row: Row }): VNode {
  return (
    <a class={`tile ${tone}`} href={linkTo('nodes', { node: String(id) })}>
      <span>
        <NodeChip id={id} /> <Badge tone={tone}>{condition}</Badge>
      </span>
      <span>
        <b>{load ? `${compact(load.requestsPerSecond)}/s` : NONE}</b>{' '}
        <small class="muted">
          leads {leaders} of {count(replicas, 'shard')}
        </small>
      </span>
      {load && (
        <>
          <span>
            <small class="muted">CPU</small> <small>{wholePercent(load.cpuCores)}</small>
          </span>
          <CpuMeter load={load} />
          <span>
            <small class="muted">Memory</small>{' '}
            <small>
              {size(load.residentBytes)}
              {load.residentLimitBytes > 0 && ` of ${size(load.residentLimitBytes)}`}
            </small>
          </span>
          <MemoryMeter load={load} />
        </>
      )}
    </a>
  );
}
