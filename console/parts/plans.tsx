/** Displays a plan's moves, and provides the buttons that start plans. The confirmations match those of the CLI. */
import type { VNode } from 'preact';

import { dangerOf, slotMigrationText, planName, sentShare } from '../../src/operations/plans.js';
import type { AdminRequest, SlotMigrationInfo, PlanInfo } from '../../src/foundation/ports/index.js';
import { administer, may } from '../data/api.js';
import { count, duration, NONE, sentence, size, sum, whole } from '../data/format.js';
import { goTo } from '../data/place.js';
import { Badge, Facts, Meter, NodeChip, Notice, type Tone } from './basics.js';
import { act, type Question } from './dialog.js';
import { Table, type Column } from './table.js';

type Move = PlanInfo['moves'][number];

/** These actions don't move data themselves, so they need no confirmation. */
const AT_ONCE: readonly AdminRequest['action'][] = ['pause', 'resume', 'admit', 'undrain'];

export function toneOfState(state: string): Tone {
  if (state === 'done' || state === 'planned') return state === 'done' ? 'good' : 'plain';
  return state === 'paused' || state.startsWith('abort') ? 'warning' : 'busy';
}

const nodesOf = (placements: Move['add']): VNode[] =>
  placements.map(({ node }) => <NodeChip key={node} id={node} />);

const PLANNED: readonly Column<Move>[] = [
  { title: 'Shard', value: ({ group }) => group, show: ({ group }) => (group === 0 ? 'meta' : group) },
  { title: 'From', show: ({ drop }) => (drop.length === 0 ? NONE : nodesOf(drop)) },
  { title: 'To', show: ({ add }) => (add.length === 0 ? NONE : nodesOf(add)) },
  { title: 'Size', value: ({ totalBytes }) => totalBytes || null, format: size },
];

export function MovesTable({ plan }: { plan: PlanInfo }): VNode {
  const running: Column<Move>[] = [
    {
      title: 'Phase',
      value: ({ phase }) => phase,
      show: ({ phase }) => <Badge tone={toneOfState(phase)}>{phase.replace('_', ' ')}</Badge>,
    },
    {
      title: 'Progress',
      isWide: true,
      show: (move) => (
        <>
          <Meter
            share={sentShare({ ...plan, moves: [move] })}
            label={`Shard ${move.group}`}
            tone={toneOfState(move.phase)}
          />
          {move.note && <small class="muted">{move.note}</small>}
        </>
      ),
    },
    {
      title: 'Speed',
      value: (move) => move.bytesPerSecond || null,
      format: (bytes) => (bytes ? `${size(bytes)}/s` : NONE),
    },
    { title: 'Entries behind', value: (move) => move.entriesBehind || null, format: whole },
    { title: 'Time left', value: (move) => move.leftMs || null, format: duration },
  ];
  return (
    <Table
      rows={plan.moves}
      columns={plan.id === 0 ? PLANNED : [...PLANNED, ...running]}
      keyOf={({ group }) => group}
      empty="Nothing needs to be moved."
      pageRows={plan.id === 0 ? 6 : 16}
    />
  );
}

/** Shows what a plan moves between shards, and the plan's progress once it has started. */
export function SlotMigrationFacts({
  plan,
  slotMigration,
}: {
  plan: PlanInfo;
  slotMigration: SlotMigrationInfo;
}): VNode {
  const { nodes, totalKeys, totalBytes, phase, sentKeys, sentBytes, attempts, note } = slotMigration;
  return (
    <Facts
      rows={{
        Moves: sentence(slotMigrationText(slotMigration)),
        ...(nodes.length > 0 && { Nodes: nodes.map((node) => <NodeChip key={node} id={node} />) }),
        ...((plan.id === 0 || totalBytes > 0) && {
          Size: `about ${count(totalKeys, 'key')}, ${size(totalBytes)}`,
        }),
        ...(plan.id !== 0 && {
          Phase: <Badge tone={toneOfState(plan.state)}>{phase}</Badge>,
          Copied: `${count(sentKeys, 'key')}, ${size(sentBytes)}`,
        }),
        ...(slotMigration.movedSlotCount > 0 && { Moved: count(slotMigration.movedSlotCount, 'slot') }),
        ...(attempts > 1 && { Attempts: whole(attempts) }),
        ...(note !== '' && { Note: sentence(note) }),
      }}
    />
  );
}

/** A button that requests a plan. It is hidden from users who aren't allowed to manage the cluster. */
export function PlanButton({ label, request }: { label: string; request: AdminRequest }): VNode | null {
  if (!may('quorate|manage')) return null;
  return <button onClick={() => act(() => requestPlan(label, request))}>{label}</button>;
}

/** Shows a dry run of the plan, and starts the plan once the user confirms. */
export async function requestPlan(label: string, request: AdminRequest): Promise<string | Question> {
  const { action, ...fields } = request;
  const route = action === 'moveSlots' ? 'move-slots' : action;
  const call = (dryRun: boolean) => administer<'manage'>(`manage/${route}`, { ...fields, dryRun });
  const run = async (): Promise<string> => {
    const { plan, problems } = await call(false);
    if (plan !== null) goTo('moves');
    return [
      plan === null ? 'done; nothing needs to be moved' : `${planName(plan)}: ${plan.state}`,
      ...problems,
    ].join('; ');
  };
  if (AT_ONCE.includes(action)) return run();
  const { plan, problems, losses = [], rejections = [] } = await call(true);
  const danger = dangerOf(request);
  return {
    title: `${label}${'node' in request ? ` node ${request.node}` : 'plan' in request ? ` plan ${request.plan}` : 'group' in request ? ` shard ${request.group}` : ''}?`,
    body: (
      <>
        {plan?.slotMigration ? (
          <SlotMigrationFacts plan={plan} slotMigration={plan.slotMigration} />
        ) : (
          <p>
            {danger && `${sentence(danger)}. `}
            {plan === null
              ? 'Nothing needs to be moved.'
              : `The plan has ${count(plan.moves.length, 'move')}, totaling ${size(sum(plan.moves, (move) => move.totalBytes))}.`}
          </p>
        )}
        {plan !== null && plan.moves.length > 0 && <MovesTable plan={{ ...plan, id: 0 }} />}
        {problems.map((problem) => (
          <Notice key={problem} tone="warning">
            Not possible: {problem}
          </Notice>
        ))}
        {rejections.map((rejection) => (
          <Notice key={rejection} tone="bad">
            Not allowed in the cluster's current state: {rejection}
          </Notice>
        ))}
        {losses.map((loss) => (
          <Notice key={loss} tone="bad">
            {sentence(loss)}
          </Notice>
        ))}
      </>
    ),
    ...(rejections.length === 0 && { confirm: label }),
    isDangerous: danger !== undefined,
    run,
  };
}
