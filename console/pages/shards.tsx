/** Shows the shards as a slot map with leaders and sizes, and the actions for the selected shard. */
import type { VNode } from 'preact';

import { hasSlots } from '../../src/foundation/base/index.js';
import { isMoveFinished, isOver } from '../../src/operations/plans.js';
import { findWeakShards, shardsWithSlots } from '../../src/operations/health.js';
import type { ClusterResponse, ShardInfo } from '../../src/foundation/ports/index.js';
import { administer, may } from '../data/api.js';
import { useCell } from '../data/cell.js';
import { count, size, whole } from '../data/format.js';
import { streamProblem, useCluster, useLoad, type Load } from '../data/live.js';
import { linkTo, usePlace } from '../data/place.js';
import { colorOfNode } from '../data/theme.js';
import { Badge, Card, Facts, Loaded, NodeChip, type Tone } from '../parts/basics.js';
import { ask, type Field, type Question } from '../parts/dialog.js';
import { requestPlan } from '../parts/plans.js';
import { Table } from '../parts/table.js';

/** With more shards than this, each shard is drawn as a small square. */
const LABELED_MAX = 64;
const REPLICAS_WAIT_MS = 60_000;

interface Row extends ShardInfo {
  readonly size: Load['shards'][number] | undefined;
  readonly condition: string;
  readonly tone: Tone;
}

const linkOf = ({ id }: Row): string => linkTo('shards', { shard: String(id) });

export function ShardsPage(): VNode {
  const { data: load } = useLoad();
  const chosen = usePlace().parameters.get('shard');
  const followed = useCluster();
  const isStale = useCell(streamProblem) !== '' || followed.error !== undefined;
  const silent = new Set(load?.silent.map(({ id }) => id));
  return (
    <Loaded from={followed}>
      {(reported) => {
        // The coordinator takes a few seconds to notice a failure, and without a quorum it never does.
        const nodes = reported.nodes.map((node) => ({
          ...node,
          isAlive: node.isAlive && !silent.has(node.id),
        }));
        const cluster = { ...reported, nodes };
        const rows = rowsOf(cluster, load, isStale);
        const shard = rows.find(({ id }) => String(id) === chosen);
        const down = new Set(cluster.nodes.filter(({ isAlive }) => !isAlive).map(({ id }) => id));
        const replicasOf = ({ replicas }: Row): VNode[] =>
          replicas.map(({ node, isLearner }) => (
            <NodeChip key={node} id={node} isDown={down.has(node)} note={isLearner ? 'learner' : ''} />
          ));
        return (
          <>
            <Card
              title="Slot map"
              hint="Each block is a shard with its range of the 16,384 slots. The color shows the leader, and the fill level shows the size."
            >
              <SlotMap rows={rows.filter((row) => row.id !== 0 && hasSlots(row))} chosen={shard} />
            </Card>
            {shard && (
              <Card
                title={shard.id === 0 ? 'Meta group' : `Shard ${shard.id}`}
                actions={<Actions shard={shard} cluster={cluster} />}
              >
                <Facts
                  rows={{
                    State: <Badge tone={shard.tone}>{shard.condition}</Badge>,
                    Leader: <NodeChip id={shard.leader} />,
                    Replicas: replicasOf(shard),
                    Keys: whole(shard.size?.items),
                    Size: size(shard.size?.bytes),
                  }}
                />
              </Card>
            )}
            <Card title={count(shardsWithSlots(cluster).length, 'shard')}>
              <Table
                rows={rows}
                keyOf={({ id }) => id}
                empty="There are no shards."
                filter="Filter by shard, leader or state"
                columns={[
                  {
                    title: 'Shard',
                    value: ({ id }) => id,
                    show: (row) => (
                      <a href={linkOf(row)} onClick={() => scrollTo(0, 0)}>
                        {row.id === 0 ? 'Meta group' : `Shard ${row.id}`}
                      </a>
                    ),
                  },
                  {
                    title: 'Slots',
                    show: (row) =>
                      row.id !== 0 && (hasSlots(row) ? `${row.firstSlot} to ${row.lastSlot}` : 'none'),
                  },
                  {
                    title: 'State',
                    value: ({ condition }) => condition,
                    show: ({ condition, tone }) => <Badge tone={tone}>{condition}</Badge>,
                  },
                  {
                    title: 'Leader',
                    value: ({ leader }) => leader,
                    show: ({ leader }) => <NodeChip id={leader} />,
                  },
                  { title: 'Replicas', show: replicasOf },
                  { title: 'Keys', value: (row) => row.size?.items, format: whole },
                  { title: 'Size', value: (row) => row.size?.bytes, format: size },
                ]}
              />
            </Card>
          </>
        );
      }}
    </Loaded>
  );
}

function rowsOf(cluster: ClusterResponse, load: Load | undefined, isStale: boolean): Row[] {
  const { lost, leaderless, short } = findWeakShards(cluster);
  const sizes = new Map(load?.shards.map((shard) => [shard.shard, shard]));
  const states = new Map<number, [string, Tone]>();
  for (const { id } of short) states.set(id, ['replica missing', 'warning']);
  for (const { group, phase } of cluster.plans.flatMap(({ moves }) => moves))
    if (phase !== 'planned' && !isMoveFinished(phase)) states.set(group, ['moving', 'busy']);
  for (const shard of cluster.shards) if (!hasSlots(shard)) states.set(shard.id, ['to be deleted', 'plain']);
  for (const { slotMigration } of cluster.plans.filter((plan) => !isOver(plan))) {
    if (
      slotMigration === undefined ||
      ['cleaning', 'over'].includes(slotMigration.phase) ||
      slotMigration.source === 0
    )
      continue;
    states.set(slotMigration.source, ['sending keys', 'busy']);
    if (slotMigration.target !== 0) states.set(slotMigration.target, ['receiving keys', 'busy']);
  }
  for (const { id } of leaderless) states.set(id, ['no leader', 'bad']);
  for (const { id } of lost) states.set(id, ['no quorum', 'bad']);
  return cluster.shards.map((shard) => {
    const [condition, tone] = states.get(shard.id) ?? (isStale ? ['unknown', 'plain'] : ['up', 'good']);
    return { ...shard, size: sizes.get(shard.id), condition, tone };
  });
}

function SlotMap({ rows, chosen }: { rows: readonly Row[]; chosen: Row | undefined }): VNode {
  const largest = Math.max(1, ...rows.map((row) => row.size?.bytes ?? 0));
  const isLabeled = rows.length <= LABELED_MAX;
  return (
    <div class={isLabeled ? 'slots' : 'slots dense'}>
      {rows.map((row) => (
        <a
          key={row.id}
          class={row.tone}
          href={linkOf(row)}
          aria-current={row === chosen}
          tabIndex={isLabeled ? 0 : -1}
          title={`Shard ${row.id}, slots ${row.firstSlot} to ${row.lastSlot}: ${row.condition}, ${size(row.size?.bytes)}, leader ${row.leader || 'unknown'}`}
          style={{
            '--leader': colorOfNode(row.leader),
            '--filled': `${Math.round((100 * (row.size?.bytes ?? 0)) / largest)}%`,
          }}
        >
          {isLabeled && (
            <>
              <span>
                <b>{row.id}</b> <small>{row.leader === 0 ? 'no leader' : `node ${row.leader}`}</small>
              </span>
              <small>
                {row.firstSlot}–{row.lastSlot}
              </small>
              <span>
                <small>{size(row.size?.bytes)}</small> {row.tone !== 'good' && <i />}
              </span>
            </>
          )}
        </a>
      ))}
    </div>
  );
}

const FORCE: Field = {
  name: 'force',
  label: 'If this separates keys that a command, transaction or script has used together',
  options: [
    { value: 'no', label: 'Stop with an error' },
    { value: 'yes', label: 'Continue (--force)' },
  ],
};

/** Returns the split, merge and move-slots dialogs that are possible with the shard's slots and neighbors. */
function slotMigrationQuestions(shard: ShardInfo, cluster: ClusterResponse): Record<string, Question> {
  const { id: group, firstSlot, lastSlot } = shard;
  if (group === 0 || !hasSlots(shard)) return {};
  const neighbors = shardsWithSlots(cluster).filter(
    (other) => other.lastSlot + 1 === firstSlot || other.firstSlot === lastSlot + 1,
  );
  const neighbor: Field = {
    name: 'to',
    label: 'To',
    options: neighbors.map((other) => ({
      value: String(other.id),
      label: `Shard ${other.id} (slots ${other.firstSlot} to ${other.lastSlot})`,
    })),
  };
  const confirm = 'Show the plan';
  const questions: Record<string, Question> = {};
  if (firstSlot < lastSlot) {
    questions['Split'] = {
      title: `Split shard ${group}`,
      fields: [
        {
          name: 'at',
          label: "The new shard's first slot",
          hint: `From ${firstSlot + 1} to ${lastSlot}. Leave empty to split the data in half.`,
          type: 'number',
          isOptional: true,
        },
        FORCE,
      ],
      confirm,
      run: (valueOf) =>
        requestPlan('Split', {
          action: 'split',
          group,
          at: Number(valueOf('at')),
          parts: 0,
          nodes: [],
          force: valueOf('force') === 'yes',
        }),
    };
  }
  if (neighbors.length === 0) return questions;
  questions['Merge'] = {
    title: `Merge shard ${group} into a neighbor`,
    fields: [neighbor],
    confirm,
    run: (valueOf) =>
      requestPlan('Merge into', {
        action: 'merge',
        group: Number(valueOf('to')),
        source: group,
        force: false,
      }),
  };
  questions['Move slots'] = {
    title: `Move slots of shard ${group} to a neighbor`,
    fields: [neighbor, { name: 'count', label: 'Number of slots', type: 'number' }, FORCE],
    confirm,
    run(valueOf) {
      const [to, slots] = [Number(valueOf('to')), Number(valueOf('count'))];
      const most = lastSlot - firstSlot + 1;
      if (!(slots >= 1 && slots <= most))
        return Promise.reject(new Error(`enter a number from 1 to ${most}`));
      const isBelow = neighbors.some((other) => other.id === to && other.lastSlot < firstSlot);
      const range = isBelow
        ? { firstSlot, lastSlot: firstSlot + slots - 1 }
        : { firstSlot: lastSlot - slots + 1, lastSlot };
      return requestPlan('Move slots', {
        action: 'moveSlots',
        ...range,
        to,
        force: valueOf('force') === 'yes',
      });
    },
  };
  return questions;
}

function Actions({ shard, cluster }: { shard: Row; cluster: ClusterResponse }): VNode | null {
  if (!may('quorate|manage')) return null;
  const { id: group, replicas, leader } = shard;
  const choice = (name: string, label: string, nodes: readonly number[]): Field => ({
    name,
    label,
    options: nodes.map((id) => ({ value: String(id), label: `Node ${id}` })),
  });
  const holders = replicas.map(({ node }) => node);
  const others = cluster.nodes
    .filter(({ id, state, isAlive }) => state === 'up' && isAlive && !holders.includes(id))
    .map(({ id }) => id);
  const report = (
    title: string,
    rows: readonly (readonly [node: number, outcome: string, detail: string])[],
  ): Question => ({
    title,
    body: (
      <Facts
        rows={Object.fromEntries(
          rows.map(([node, outcome, detail]) => [`Node ${node}`, detail ? `${outcome}: ${detail}` : outcome]),
        )}
      />
    ),
  });
  const questions: Record<string, Question> = {
    ...slotMigrationQuestions(shard, cluster),
    Migrate: {
      title: `Move a replica of shard ${group}`,
      body: others.length === 0 && <p>Every available node already has a replica of this shard.</p>,
      fields: [choice('from', 'From', holders), choice('to', 'To', others)],
      confirm: 'Show the plan',
      run: (valueOf) =>
        requestPlan('Migrate', {
          action: 'migrate',
          group,
          from: Number(valueOf('from')),
          to: Number(valueOf('to')),
        }),
    },
    'Transfer leader': {
      title: `Transfer leadership of shard ${group}`,
      fields: [
        choice(
          'to',
          'To',
          replicas.filter(({ node, isLearner }) => node !== leader && !isLearner).map(({ node }) => node),
        ),
      ],
      confirm: 'Transfer',
      async run(valueOf) {
        const reply = await administer<'transfer'>('transfer', { group, node: Number(valueOf('to')) });
        return `node ${reply.leader} now leads shard ${group} (took ${reply.tookMs} ms)`;
      },
    },
    Verify: {
      title: `Verify shard ${group}?`,
      body: <p>Each replica recomputes the hash of its data, and the hashes are compared.</p>,
      confirm: 'Verify',
      async run() {
        const reply = await administer<'verify'>('verify', { group, timeoutMs: REPLICAS_WAIT_MS });
        return report(
          `Replicas of shard ${group}`,
          reply.replicas.map(({ node, verdict, detail }) => [node, verdict, detail]),
        );
      },
    },
    Checkpoint: {
      title: `Write a checkpoint of shard ${group}?`,
      body: <p>Each replica writes its state to disk.</p>,
      confirm: 'Write',
      async run() {
        const reply = await administer<'checkpoint'>('checkpoint', { group, timeoutMs: REPLICAS_WAIT_MS });
        return report(
          `Checkpoints of shard ${group}`,
          reply.replicas.map(({ node, outcome, detail }) => [node, outcome, detail]),
        );
      },
    },
  };
  if (shard.condition === 'no quorum' && may('quorate|recover')) {
    questions['Recover'] = {
      title: `Recover shard ${group} from a single replica`,
      fields: [
        {
          name: 'replica',
          label: 'From',
          options: replicas.map(({ replica, node }) => ({
            value: String(replica),
            label: `Replica ${replica} on node ${node}`,
          })),
        },
      ],
      confirm: 'Show what would be lost',
      run: (valueOf) =>
        requestPlan('Recover', { action: 'recover', group, replica: Number(valueOf('replica')) }),
    };
  }
  return (
    <>
      {Object.entries(questions).map(([label, question]) => (
        <button key={label} onClick={() => ask(question)}>
          {label}
        </button>
      ))}
    </>
  );
}
