/** The first page: whether the cluster is healthy, what it serves, and what to do about what is wrong. */
import type { ComponentChildren, VNode } from 'preact';
import { useState } from 'preact/hooks';

import type { Finding } from '../../src/operations/findings/finding.js';
import { isOver } from '../../src/operations/plans.js';
import { problemsOf, shardsWithSlots } from '../../src/operations/health.js';
import type { ResponseOf } from '../data/api.js';
import { useCell } from '../data/cell.js';
import { compact, count, latency, NONE, percent, sentence, size, sum } from '../data/format.js';
import { streamProblem, useCluster, useFollowed, useLoad, type Load } from '../data/live.js';
import { useOutage } from '../data/outage.js';
import { linkTo } from '../data/place.js';
import { COLORS } from '../data/theme.js';
import { Badge, Card, Empty, Loaded, Marked, Meter, Notice, type Tone } from '../parts/basics.js';
import { Chart, type ChartLook } from '../parts/chart.js';

/** The doctor reads all metrics of every node. In a larger cluster it runs only when the user asks for it. */
const DOCTOR_NODES_MAX = 50;
const PROBLEMS_SHOWN_MAX = 4;

const CHARTS: readonly ChartLook[] = [
  {
    title: 'Keys a second',
    format: compact,
    lines: [
      { label: 'read', field: 'readsPerSecond', color: COLORS.violet, isFilled: true },
      { label: 'written', field: 'writesPerSecond', color: COLORS.teal, isFilled: true },
      { label: 'evicted', field: 'evictedPerSecond', color: COLORS.amber },
      { label: 'errors', field: 'errorsPerSecond', color: COLORS.red },
    ],
  },
  {
    title: 'Latency',
    format: latency,
    lines: [
      { label: 'p50', field: 'p50Ms', color: COLORS.teal, isFilled: true },
      { label: 'p90', field: 'p90Ms', color: COLORS.blue },
      { label: 'p99', field: 'p99Ms', color: COLORS.violet },
      { label: 'p99.9', field: 'p999Ms', color: COLORS.pink },
    ],
  },
  {
    title: 'Hit rate',
    format: percent,
    max: 1,
    lines: [{ label: 'hits', field: 'hitRatio', color: COLORS.teal, isFilled: true }],
  },
  {
    title: 'Memory',
    format: size,
    isBytes: true,
    lines: [{ label: 'all replicas', field: 'memoryBytes', color: COLORS.blue, isFilled: true }],
  },
];

export function OverviewPage(): VNode {
  const load = useLoad();
  return (
    <>
      <Health />
      <Loaded from={load}>
        {(data) => (
          <>
            {data.silent.length > 0 && (
              <p class="muted">
                Rates and memory cover only {data.nodes.length} of{' '}
                {count(data.nodes.length + data.silent.length, 'node')}.
              </p>
            )}
            <Figures load={data} />
            <div class="columns">
              {CHARTS.map((look) => (
                <Chart key={look.title} look={look} samples={data.samples} />
              ))}
            </div>
            <div class="columns">
              <Doctor isLarge={data.nodes.length + data.silent.length > DOCTOR_NODES_MAX} />
              <Advice />
            </div>
          </>
        )}
      </Loaded>
    </>
  );
}

function Health(): VNode | null {
  const { data: cluster, error } = useCluster();
  const outage = useOutage();
  const silent = useLoad().data?.silent.map(({ id }) => id) ?? [];
  const isStale = useCell(streamProblem) !== '';
  if (outage !== null) return null; // the frame of every page reports it
  if (error)
    return (
      <Notice tone="bad">
        <b>The state of the cluster is not known.</b> {sentence(error.message)}.
      </Notice>
    );
  if (cluster === undefined) return null;
  const members = cluster.nodes
    .filter(({ state }) => state !== 'removed')
    .map((node) => ({ ...node, isAlive: node.isAlive && !silent.includes(node.id) }));
  const problems = problemsOf({ ...cluster, nodes: members });
  const plans = cluster.plans.filter((plan) => !isOver(plan));
  const [tone, headline]: [Tone, string] = isStale
    ? ['warning', 'Last known state']
    : cluster.restore?.closesCluster === true
      ? ['bad', 'Unavailable: a restore is unfinished']
      : problems.length > 0 || cluster.readOnly !== ''
        ? ['warning', 'All keys are served, but the cluster needs attention']
        : ['good', 'All nodes and shards are healthy'];
  return (
    <Notice tone={tone}>
      <div class="headline">
        <b>{headline}</b>
        <a href={linkTo('nodes')}>
          {members.filter(({ isAlive }) => isAlive).length} of {count(members.length, 'node')} up
        </a>
        <a href={linkTo('shards')}>
          {count(shardsWithSlots(cluster).length, 'shard')} × {count(cluster.replicas, 'replica')}
        </a>
        {plans.length > 0 && <a href={linkTo('moves')}>{count(plans.length, 'plan')} under way</a>}
      </div>
      {cluster.readOnly && <p>Clients can't write, since the cluster is read-only: {cluster.readOnly}</p>}
      {problems.slice(0, PROBLEMS_SHOWN_MAX).map((problem) => (
        <p key={problem}>{sentence(problem)}</p>
      ))}
      {problems.length > PROBLEMS_SHOWN_MAX && <p>… and {problems.length - PROBLEMS_SHOWN_MAX} more</p>}
    </Notice>
  );
}

function Figures({ load: { samples, nodes, shards } }: { load: Load }): VNode {
  const now = samples.at(-1);
  const { data: cluster, error } = useCluster();
  const outage = useOutage();
  // Only leaders report keys. A sum without some shards would look like lost data.
  const counted = [...new Map(shards.map((shard) => [shard.shard, shard])).values()];
  const isComplete =
    outage === null &&
    error === undefined &&
    cluster?.shards.every(({ id }) => id === 0 || counted.some(({ shard }) => shard === id)) === true;
  const limit = nodes.some((node) => node.memoryLimitBytes === 0)
    ? 0
    : sum(nodes, (node) => node.memoryLimitBytes);
  const [fullest] = nodes.toSorted((a, b) => a.diskFreeBytes - b.diskFreeBytes);
  return (
    <div class="figures">
      <Figure name="Requests a second" value={compact(now?.requestsPerSecond)}>
        {count(
          sum(nodes, (node) => node.connections),
          'connection',
        )}
      </Figure>
      <Figure name="Hit rate" value={percent(now?.hitRatio)}>
        of {compact(now?.readsPerSecond)} reads a second
      </Figure>
      <Figure name="Latency, p99" value={latency(now?.p99Ms)}>
        p50 is {latency(now?.p50Ms)}
      </Figure>
      <Figure name="Keys" value={isComplete ? compact(sum(counted, (shard) => shard.items)) : NONE}>
        {isComplete
          ? `${size(sum(counted, (shard) => shard.bytes))} of data`
          : 'unknown: not all shards report'}
      </Figure>
      <Figure name="Memory" value={size(now?.memoryBytes)}>
        {limit === 0 ? (
          'without a limit'
        ) : (
          <>
            <Meter share={(now?.memoryBytes ?? 0) / limit} label="Memory in use" /> of {size(limit)}
          </>
        )}
      </Figure>
      <Figure name="Least free disk" value={size(fullest?.diskFreeBytes)}>
        {fullest && `at node ${fullest.id}`}
      </Figure>
    </div>
  );
}

function Figure({
  name,
  value,
  children,
}: {
  name: string;
  value: string;
  children: ComponentChildren;
}): VNode {
  return (
    <div class="card figure">
      <span class="muted">{name}</span>
      <b>{value}</b>
      <small class="muted">{children}</small>
    </div>
  );
}

function Doctor({ isLarge }: { isLarge: boolean }): VNode {
  const [isAsked, setAsked] = useState(false);
  const { data: advised } = useFollowed<ResponseOf<'advice'>>('advice');
  const isAdvice = ({ kind }: Finding): boolean =>
    advised?.advice.some((item) => item.kind === kind) === true;
  const doctor = useFollowed<{ findings: readonly Finding[] }>(isLarge && !isAsked ? null : 'doctor');
  return (
    <Card
      title="Doctor"
      hint="What is wrong, and the commands that fix it"
      actions={
        isLarge && (
          <button onClick={() => setAsked(!isAsked)}>{isAsked ? 'Stop' : 'Examine all nodes'}</button>
        )
      }
    >
      {isLarge && !isAsked ? (
        <Empty>In a cluster of this size the doctor runs only when you ask.</Empty>
      ) : (
        <Loaded from={doctor}>
          {({ findings }) => (
            <Remedies
              empty="The doctor finds nothing."
              items={findings
                .filter((finding) => !isAdvice(finding))
                .map((finding) => ({
                  ...finding,
                  label: finding.severity,
                  tone: finding.severity === 'wrong' ? 'bad' : 'plain',
                }))}
            />
          )}
        </Loaded>
      )}
    </Card>
  );
}

function Advice(): VNode {
  const { data, error } = useFollowed<ResponseOf<'advice'>>('advice');
  return (
    <Card title="Advice" hint="What would make the cache more useful">
      <Loaded from={{ ...(data && { data: data.advice }), ...(error && { error }) }}>
        {(advice) => (
          <Remedies
            empty="There is no advice for the present load."
            items={advice.map((item) => ({ ...item, label: item.subject, tone: 'busy' }))}
          />
        )}
      </Loaded>
    </Card>
  );
}

interface Remedy extends Pick<Finding, 'what' | 'next' | 'commands'> {
  readonly label: string;
  readonly tone: Tone;
}

function Remedies({ items, empty }: { items: readonly Remedy[]; empty: string }): VNode {
  if (items.length === 0) return <Empty>{empty}</Empty>;
  return (
    <ul class="remedies">
      {items.map(({ label, tone, what, next, commands }, i) => (
        <li key={i}>
          <p>
            <Badge tone={tone}>{label}</Badge> <Marked text={sentence(what)} />
          </p>
          <p class="muted">
            <Marked text={sentence(next)} />
          </p>
          {commands.length > 0 && <pre>{commands.join('\n')}</pre>}
        </li>
      ))}
    </ul>
  );
}
