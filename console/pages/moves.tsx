/** Shows the plans that move replicas or keys: the progress of running plans, and the most recently finished plans. */
import type { VNode } from 'preact';

import { isOver, planName, sentShare } from '../../src/operations/plans.js';
import type { PlanInfo } from '../../src/foundation/ports/index.js';
import { count, duration, percent, sentence, time, whole } from '../data/format.js';
import { useCluster } from '../data/live.js';
import { Badge, Card, Empty, Loaded, Meter } from '../parts/basics.js';
import { SlotMigrationFacts, MovesTable, PlanButton, toneOfState } from '../parts/plans.js';
import { Table, type Column } from '../parts/table.js';

const FINISHED: readonly Column<PlanInfo>[] = [
  { title: 'Plan', value: ({ id }) => id, show: (plan) => sentence(planName(plan)) },
  {
    title: 'State',
    value: ({ state }) => state,
    show: ({ state }) => <Badge tone={toneOfState(state)}>{state}</Badge>,
  },
  { title: 'Reason', value: ({ note }) => note, isWide: true },
  { title: 'Moves', value: ({ moves }) => moves.length, format: whole },
  { title: 'Duration', value: ({ begunMs, endedMs }) => endedMs - begunMs, format: duration },
  { title: 'Finished', value: ({ endedMs }) => endedMs, show: ({ endedMs }) => time(endedMs) },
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
              title="In progress"
              actions={<PlanButton label="Rebalance" request={{ action: 'rebalance' }} />}
            >
              <Empty>
                No data is being moved. You can drain a node on the Nodes page, or migrate, split or merge a
                shard on the Shards page.
              </Empty>
            </Card>
          )}
          <Card title="Finished plans">
            <Table
              rows={plans.filter(isOver).reverse()}
              columns={FINISHED}
              keyOf={({ id }) => id}
              empty="No plans have finished yet."
            />
          </Card>
        </>
      )}
    </Loaded>
  );
}

function RunningPlan({ plan }: { plan: PlanInfo }): VNode {
  const { id, state, moves, note, begunMs, slotMigration } = plan;
  const done = moves.filter(({ phase }) => phase === 'done').length;
  const share = sentShare(plan);
  return (
    <Card
      title={
        <>
          {sentence(planName(plan))} <Badge tone={toneOfState(state)}>{state}</Badge>
        </>
      }
      hint={`${slotMigration ? 'Running' : `${done} of ${count(moves.length, 'move')} done,`} since ${time(begunMs)}${note && `: ${note}`}`}
      actions={
        <>
          {state === 'running' && <PlanButton label="Pause" request={{ action: 'pause', plan: id }} />}
          {state === 'paused' && <PlanButton label="Resume" request={{ action: 'resume', plan: id }} />}
          {state !== 'aborting' && slotMigration?.isCommitted !== true && (
            <PlanButton label="Abort" request={{ action: 'abort', plan: id }} />
          )}
        </>
      }
    >
      <div class="progress">
        <Meter share={share} label={`Plan ${id}`} tone={toneOfState(state)} />{' '}
        <b>{percent(Math.floor(share * 100) / 100)}</b>
      </div>
      {slotMigration ? (
        <SlotMigrationFacts plan={plan} slotMigration={slotMigration} />
      ) : (
        <MovesTable plan={plan} />
      )}
    </Card>
  );
}
