/** The start page: the current load, and suggested fixes for any problems. */
import type { ComponentChildren, VNode } from 'preact';
import { useEffect, useRef } from 'preact/hooks';

import type { Finding } from '../../src/operations/findings/finding.js';
import { describeLimit } from '../../src/operations/limit-text.js';
import type { ResponseOf } from '../data/api.js';
import { useCell } from '../data/cell.js';
import { compact, count, latency, NONE, percent, sentence, size, sum, wholePercent } from '../data/format.js';
import { isCheckRequested, useDoctor } from '../data/health.js';
import { useCluster, useFollowed, useLoad, type Load } from '../data/live.js';
import { useOutage } from '../data/outage.js';
import { linkTo, usePlace } from '../data/place.js';
import { Badge, Card, Empty, Loaded, Marked, Meter, type Tone } from '../parts/basics.js';
import { CpuMeter, MemoryMeter, memoryShareOf } from '../parts/usage.js';
import { Charts } from './overview-charts.js';

const SEVERITY_TONES: Readonly<Record<Finding['severity'], Tone>> = {
  problem: 'bad',
  unknown: 'warning',
  notice: 'plain',
};

export function OverviewPage(): VNode {
  return (
    <Loaded from={useLoad()}>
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
          <Findings />
        </>
      )}
    </Loaded>
  );
}

/** The health banner links here. */
function Findings(): VNode {
  const element = useRef<HTMLDivElement>(null);
  const isWanted = usePlace().parameters.get('show') === 'doctor';
  useEffect(() => {
    if (!isWanted) return;
    element.current?.scrollIntoView();
    // Without the parameter, the same link works again.
    location.replace(linkTo('overview'));
  }, [isWanted]);
  return (
    <div ref={element} class="columns findings">
      <Doctor />
      <Advice />
    </div>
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

function Doctor(): VNode {
  const { doctor, whyUnchecked, isLarge } = useDoctor();
  const isRequested = useCell(isCheckRequested);
  const toggle = isLarge && (
    <button onClick={() => (isCheckRequested.value = !isRequested)}>
      {isRequested ? 'Stop' : 'Check all nodes'}
    </button>
  );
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
