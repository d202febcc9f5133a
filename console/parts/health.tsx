/** The verdict on the cluster's health at the top of every page, with the next step for each problem. */
import type { VNode } from 'preact';

import type { FindingKind } from '../../src/operations/findings/finding.js';
import { shardsWithSlots } from '../../src/operations/health.js';
import { isOver } from '../../src/operations/plans.js';
import { may, type ResponseOf } from '../data/api.js';
import { count, sentence } from '../data/format.js';
import type { Health } from '../data/health.js';
import { useFollowed, type Load } from '../data/live.js';
import { linkTo } from '../data/place.js';
import { Marked, Notice, type Tone } from './basics.js';

const PROBLEMS_SHOWN_MAX = 3;

const STATES: Readonly<Record<Health['state'], readonly [Tone, label: string]>> = {
  healthy: ['good', 'Healthy'],
  checking: ['plain', 'Checking…'],
  unchecked: ['warning', 'Health unknown'],
  unknown: ['warning', 'Health unknown'],
  degraded: ['warning', 'Needs attention'],
  failing: ['bad', 'Failing'],
  disconnected: ['bad', 'Not connected'],
};

/** The pages that help with a finding. The first pattern that matches its kind counts. */
const PLACES: readonly (readonly [kinds: RegExp, label: string, permission: string, link: string])[] = [
  [
    /^(memory|leases|results)_full$/,
    'Change memory.max or eviction',
    'config|get',
    linkTo('settings', { filter: 'memory.max|eviction' }),
  ],
  [/^prefix_full$/, 'Change the rules', 'config|get', linkTo('settings', { filter: 'memory' })],
  [/^(node|disk|log|memory|clock)_/, 'See the nodes', 'quorate|status', linkTo('nodes')],
  [/^(shards?|replicas)_/, 'See the shards', 'quorate|status', linkTo('shards')],
  [/^(plan|slot_migration)_/, 'See the moves', 'quorate|status', linkTo('moves')],
  [/^transactions_/, 'See the transactions', 'quorate|metrics', linkTo('transactions')],
];

export function HealthLight({ health: { state, headline }, node }: { health: Health; node: number }): VNode {
  const [tone, label] = STATES[state];
  return (
    <span class={`pulse ${tone}`} title={headline}>
      {label}
      {state !== 'disconnected' && <span> · live from node {node}</span>}
    </span>
  );
}

/** Unless `isAlwaysShown`, the banner only appears if something is wrong. */
export function HealthBanner({
  health,
  isAlwaysShown,
}: {
  health: Health;
  isAlwaysShown: boolean;
}): VNode | null {
  const { state, headline, problems } = health;
  const { data: cluster, error } = useFollowed<ResponseOf<'cluster'>>(
    may('quorate|status') ? 'cluster' : null,
  );
  const { data: load } = useFollowed<Load>(may('quorate|metrics') ? 'load' : null);
  const isCalm = ['healthy', 'checking', 'unchecked'].includes(state) && !cluster?.readOnly;
  if (isCalm && !isAlwaysShown) return null;
  const hidden = problems.length - PROBLEMS_SHOWN_MAX;
  return (
    <Notice tone={STATES[state][0]}>
      <div class="headline">
        <b>{headline}</b>
        {cluster && !error && state !== 'disconnected' && <Counts cluster={cluster} load={load} />}
      </div>
      {cluster?.readOnly && !problems.some(({ kind }) => kind === 'read_only') && (
        <p>Clients can't write because the cluster is read-only: {cluster.readOnly}</p>
      )}
      {problems.slice(0, PROBLEMS_SHOWN_MAX).map(({ what, next, kind, commands = [] }) => (
        <p key={what} class="problem">
          <Marked text={sentence(what)} />. <b>Next:</b> <Marked text={next} />
          {commands.length > 0 ? (
            <>
              : <code>{commands[0]}</code>
              {commands.length > 1 && ' …'}
            </>
          ) : (
            '.'
          )}{' '}
          {kind && <Links kind={kind} />}
        </p>
      ))}
      {hidden > 0 && (
        <p class="problem">
          <a href={linkTo('overview', { show: 'doctor' })}>{count(hidden, 'more problem')}</a>
        </p>
      )}
    </Notice>
  );
}

function Links({ kind }: { kind: FindingKind }): VNode {
  const [, label, permission = '', link = ''] = PLACES.find(([kinds]) => kinds.test(kind)) ?? [];
  return (
    <>
      {may('quorate|metrics') && <a href={linkTo('overview', { show: 'doctor' })}>Show the fix</a>}{' '}
      {may(permission) && <a href={link}>{label}</a>}
    </>
  );
}

function Counts({ cluster, load }: { cluster: ResponseOf<'cluster'>; load: Load | undefined }): VNode {
  const silent = new Set(load?.silent.map(({ id }) => id));
  const members = cluster.nodes.filter(({ state }) => state !== 'removed');
  const plans = cluster.plans.filter((plan) => !isOver(plan));
  return (
    <>
      <a href={linkTo('nodes')}>
        {members.filter(({ id, isAlive }) => isAlive && !silent.has(id)).length} of{' '}
        {count(members.length, 'node')} up
      </a>
      <a href={linkTo('shards')}>
        {count(shardsWithSlots(cluster).length, 'shard')} × {count(cluster.replicas, 'replica')}
      </a>
      {plans.length > 0 && <a href={linkTo('moves')}>{count(plans.length, 'plan')} in progress</a>}
    </>
  );
}
