/** The plans that move replicas or keys: those under way with their progress, and the last that ended. */
import type { VNode } from 'preact';

import { isOver, planName, sentShare } from '../../src/operations/plans.js';
import type { PlanInfo } from '../../src/ports/index.js';
import { count, duration, percent, sentence, time, whole } from '../data/format.js';
import { useCluster } from '../data/live.js';
import { Badge, Card, Empty, Loaded, Meter } from '../parts/basics.js';
import { HandOverFacts, MovesTable, PlanButton, toneOfState } from '../parts/plans.js';
import { Table, type Column } from '../parts/table.js';

const ENDED: readonly Column<PlanInfo>[] = [
  { title: 'Plan', value: ({ id }) => id, show: (plan) => sentence(planName(plan)) },
  {
    title: 'State',
    value: ({ state }) => state,
    show: ({ state }) => <Badge tone={toneOfState(state)}>{state}</Badge>,
  },
  { title: 'Why', value: ({ note }) => note, isWide: true },
  { title: 'Moves', value: ({ moves }) => moves.length, format: whole },
  { title: 'Took', value: ({ begunMs, endedMs }) => endedMs - begunMs, format: duration },
  { title: 'Ended', value: ({ endedMs }) => endedMs, show: ({ endedMs }) => time(endedMs) },
];

export function MovesPage(): VNode {
  return (
    <Loaded from={useCluster()}>
      {({ plans }) => (
        <>
          {plans
            .filter((plan) => !isOver(plan))
            .map((plan) => (
              <RunningPlan key={plan.id} plan={plan} />
            ))}
          {plans.every(isOver) && (
            <Card
              title="Under way"
              actions={<PlanButton label="Rebalance" request={{ action: 'rebalance' }} />}
            >
              <Empty>
                Nothing moves. Drain a node on the page Nodes, or migrate, split or merge a shard on the page
                Shards.
              </Empty>
            </Card>
          )}
          <Card title="Ended">
            <Table
              rows={plans.filter(isOver).reverse()}
              columns={ENDED}
              keyOf={({ id }) => id}
              empty="No plan has ended yet."
            />
          </Card>
        </>
      )}
    </Loaded>
  );
}

function RunningPlan({ plan }: { plan: PlanInfo }): VNode {
  const { id, state, moves, note, begunMs, handOver } = plan;
  const done = moves.filter(({ phase }) => phase === 'done').length;
  const share = sentShare(plan);
  return (
    <Card
      title={
        <>
          {sentence(planName(plan))} <Badge tone={toneOfState(state)}>{state}</Badge>
        </>
      }
      hint={`${handOver ? 'Running' : `${done} of ${count(moves.length, 'move')} done,`} since ${time(begunMs)}${note && `: ${note}`}`}
      actions={
        <>
          {state === 'running' && <PlanButton label="Pause" request={{ action: 'pause', plan: id }} />}
          {state === 'paused' && <PlanButton label="Resume" request={{ action: 'resume', plan: id }} />}
          {state !== 'aborting' && handOver?.isCommitted !== true && (
            <PlanButton label="Abort" request={{ action: 'abort', plan: id }} />
          )}
        </>
      }
    >
      <div class="progress">
        <Meter share={share} label={`Plan ${id}`} tone={toneOfState(state)} />{' '}
        <b>{percent(Math.floor(share * 100) / 100)}</b>
      </div>
      {handOver ? <HandOverFacts plan={plan} handOver={handOver} /> : <MovesTable plan={plan} />}
    </Card>
  );
}
