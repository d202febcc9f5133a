/** The start page: cluster health, current load, and suggested fixes for any problems. */
import type { ComponentChildren, VNode } from 'preact';
import { useState } from 'preact/hooks';

import type { Finding } from '../../src/operations/findings/finding.js';
import type { Verdict } from '../../src/operations/verdict.js';
import { isOver } from '../../src/operations/plans.js';
import { shardsWithSlots } from '../../src/operations/health.js';
import { describeLimit } from '../../src/operations/limit-text.js';
import { may, type ResponseOf } from '../data/api.js';
import { useCell } from '../data/cell.js';
import { compact, count, latency, NONE, percent, sentence, size, sum, wholePercent } from '../data/format.js';
import { streamProblem, useCluster, useFollowed, useLoad, type Followed, type Load } from '../data/live.js';
import { useOutage } from '../data/outage.js';
import { linkTo } from '../data/place.js';
import { Badge, Card, Empty, Loaded, Marked, Meter, Notice, type Tone } from '../parts/basics.js';
import { CpuMeter, MemoryMeter, memoryShareOf } from '../parts/usage.js';
import { Charts } from './overview-charts.js';

/**
 * The checks of `quorate doctor` read all metrics of every node, so with more nodes than this they only run on request.
 */
const DOCTOR_NODES_MAX = 50;
const PROBLEMS_SHOWN_MAX = 4;

/** The response of `/v1/doctor`. */
type Examination = Verdict & { readonly findings: readonly Finding[] };

const HEALTH_TONES: Readonly<Record<Verdict['health'], Tone>> = {
  healthy: 'good',
  unknown: 'warning',
  degraded: 'warning',
  failing: 'bad',
};
const SEVERITY_TONES: Readonly<Record<Finding['severity'], Tone>> = {
  problem: 'bad',
  unknown: 'warning',
  notice: 'plain',
};

export function OverviewPage(): VNode {
  const load = useLoad();
  const [isAsked, setAsked] = useState(false);
  const nodeCount = (load.data?.nodes.length ?? 0) + (load.data?.silent.length ?? 0);
  const isLarge = nodeCount > DOCTOR_NODES_MAX;
  const whyUnchecked = !may('quorate|metrics')
    ? 'the checks need the permission +quorate|metrics'
    : isLarge && !isAsked
      ? 'in a cluster of this size, the checks run only on request'
      : '';
  const doctor = useFollowed<Examination>(whyUnchecked === '' && nodeCount > 0 ? 'doctor' : null);
  const toggle = isLarge && (
    <button onClick={() => setAsked(!isAsked)}>{isAsked ? 'Stop' : 'Check all nodes'}</button>
  );
  return (
    <>
      <Health doctor={doctor} whyUnchecked={whyUnchecked || (load.error?.message ?? '')} />
      <Loaded from={load}>
        {(data) => (
          <>
            {data.silent.length > 0 && (
              <p class="muted">
                These figures cover only {data.nodes.length} of{' '}
                {count(data.nodes.length + data.silent.length, 'node')}.
              </p>
            )}
            <Figures load={data} />
            <FirstLimit />
            <Charts load={data} />
            <div class="columns">
              <Doctor doctor={doctor} whyUnchecked={whyUnchecked} toggle={toggle} />
              <Advice />
            </div>
          </>
        )}
      </Loaded>
    </>
  );
}

interface DoctorProps {
  readonly doctor: Followed<Examination>;
  /** Why the doctor doesn't run, or an empty string if it does. */
  readonly whyUnchecked: string;
}

function Health({ doctor, whyUnchecked }: DoctorProps): VNode | null {
  const { data: cluster, error } = useCluster();
  const outage = useOutage();
  const silent = useLoad().data?.silent.map(({ id }) => id) ?? [];
  const isStale = useCell(streamProblem) !== '';
  if (outage !== null) return null; // `Frame` already shows the outage
  if (cluster === undefined && error === undefined) return null;
  const members = cluster?.nodes.filter(({ state }) => state !== 'removed') ?? [];
  const upCount = members.filter(({ id, isAlive }) => isAlive && !silent.includes(id)).length;
  const plans = cluster?.plans.filter((plan) => !isOver(plan)) ?? [];
  const whyUnknown = whyUnchecked || (doctor.error?.message ?? '');
  // The verdict is refreshed less often than the nodes, and takes longer while one of them hangs.
  const isOutdated = doctor.data?.health === 'healthy' && (upCount < members.length || error !== undefined);
  const verdict = whyUnknown === '' && !isOutdated ? doctor.data : undefined;
  const problems = verdict?.findings.filter(({ severity }) => severity !== 'notice') ?? [];
  const [tone, headline]: [Tone, string] = isStale
    ? ['warning', 'Last known state']
    : whyUnknown !== ''
      ? ['warning', `Health unknown: ${whyUnknown}`]
      : verdict === undefined
        ? ['plain', 'Checking the cluster…']
        : [HEALTH_TONES[verdict.health], verdict.headline];
  return (
    <Notice tone={tone}>
      <div class="headline">
        <b>{headline}</b>
        {cluster && !error && (
          <>
            <a href={linkTo('nodes')}>
              {upCount} of {count(members.length, 'node')} up
            </a>
            <a href={linkTo('shards')}>
              {count(shardsWithSlots(cluster).length, 'shard')} × {count(cluster.replicas, 'replica')}
            </a>
            {plans.length > 0 && <a href={linkTo('moves')}>{count(plans.length, 'plan')} in progress</a>}
          </>
        )}
      </div>
      {cluster?.readOnly && <p>Clients can't write because the cluster is read-only: {cluster.readOnly}</p>}
      {problems.slice(0, PROBLEMS_SHOWN_MAX).map(({ what }) => (
        <p key={what}>
          <Marked text={sentence(what)} />
        </p>
      ))}
      {problems.length > PROBLEMS_SHOWN_MAX && <p>… and {problems.length - PROBLEMS_SHOWN_MAX} more</p>}
    </Notice>
  );
}

function Figures({ load: { samples, nodes, shards } }: { load: Load }): VNode {
  const now = samples.at(-1);
  const { data: cluster, error } = useCluster();
  const outage = useOutage();
  // Only leaders report key counts. A total that omits some shards would look like data loss.
  const counted = [...new Map(shards.map((shard) => [shard.shard, shard])).values()];
  const isComplete =
    outage === null &&
    error === undefined &&
    cluster?.shards.every(({ id }) => id === 0 || counted.some(({ shard }) => shard === id)) === true;
  const limit = nodes.some((node) => node.dataLimitBytes === 0)
    ? 0
    : sum(nodes, (node) => node.dataLimitBytes);
  const [fullest] = nodes.toSorted((a, b) => a.diskFreeBytes - b.diskFreeBytes);
  const [busiest] = nodes.toSorted((a, b) => (b.cpuCores ?? 0) - (a.cpuCores ?? 0));
  const [largest] = nodes.toSorted(
    (a, b) => memoryShareOf(b) - memoryShareOf(a) || (b.residentBytes ?? 0) - (a.residentBytes ?? 0),
  );
  return (
    <div class="figures">
      <Figure name="Requests/s" value={compact(now?.requestsPerSecond)}>
        {count(
          sum(nodes, (node) => node.connections),
          'connection',
        )}
      </Figure>
      <Figure name="Hit rate" value={percent(now?.hitRatio)}>
        of {compact(now?.readsPerSecond)} reads/s
      </Figure>
      <Figure name="p99 latency" value={latency(now?.p99Ms)}>
        p50 is {latency(now?.p50Ms)}
      </Figure>
      <Figure name="Keys" value={isComplete ? compact(sum(counted, (shard) => shard.items)) : NONE}>
        {isComplete
          ? `${size(sum(counted, (shard) => shard.bytes))} of keys and values`
          : "unknown: some shards aren't reporting"}
      </Figure>
      <Figure name="Highest CPU" value={wholePercent(busiest?.cpuCores)}>
        {busiest && (
          <>
            <CpuMeter load={busiest} /> of a core on node {busiest.id}
          </>
        )}
      </Figure>
      <Figure name="Highest memory" value={size(largest?.residentBytes)}>
        {largest && largest.residentLimitBytes > 0 && (
          <>
            <MemoryMeter load={largest} /> of {size(largest.residentLimitBytes)}{' '}
          </>
        )}
        {largest && `on node ${largest.id}`}
      </Figure>
      <Figure name="Data in all replicas" value={size(now?.dataBytes)}>
        {limit === 0 ? (
          'no limit'
        ) : (
          <>
            <Meter share={(now?.dataBytes ?? 0) / limit} label="Share of memory.max in use" /> of{' '}
            {size(limit)}
          </>
        )}
      </Figure>
      <Figure name="Lowest free disk" value={size(fullest?.diskFreeBytes)}>
        {fullest && `on node ${fullest.id}`}
      </Figure>
    </div>
  );
}

function FirstLimit(): VNode | null {
  const limit = useFollowed<ResponseOf<'advice'>>('advice').data?.firstLimit;
  if (!limit) return null;
  return (
    <p>
      <b>First limit:</b> {describeLimit(limit)}.
    </p>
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

function Doctor({ doctor, whyUnchecked, toggle }: DoctorProps & { toggle: ComponentChildren }): VNode {
  const { data: advised } = useFollowed<ResponseOf<'advice'>>('advice');
  const isAdvice = ({ kind }: Finding): boolean =>
    advised?.advice.some((item) => item.kind === kind) === true;
  return (
    <Card title="Doctor" hint="Problems and the commands that fix them" actions={toggle}>
      {whyUnchecked !== '' ? (
        <Empty>{sentence(whyUnchecked)}.</Empty>
      ) : (
        <Loaded from={doctor}>
          {({ findings }) => (
            <Remedies
              empty="No problems found."
              items={findings
                .filter((finding) => finding.severity !== 'notice' || !isAdvice(finding))
                .map((finding) => ({
                  ...finding,
                  label: finding.severity,
                  tone: SEVERITY_TONES[finding.severity],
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
    <Card title="Advice" hint="Ways to improve the hit rate and capacity">
      <Loaded from={{ ...(data && { data: data.advice }), ...(error && { error }) }}>
        {(advice) => (
          <Remedies
            empty="No advice for the current load."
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
