/** From what was seen once a second: who led each shard from when to when, and which plans were under way. */
import type { Look } from '../watch.js';
import type { Span } from './outages.js';

export interface Reign extends Span {
  /** 0: nobody was known to lead, or nobody could be asked. */
  readonly node: number;
}

export interface PlanSpan extends Span {
  readonly id: number;
  readonly kind: string;
  /** The node that it is about; 0: none. */
  readonly node: number;
  readonly state: string;
  /** The shards that it moves. */
  readonly shards: readonly number[];
}

/** What was seen of a shard's leader holds until the next look. */
export function reignsOf(shard: number, looks: readonly Look[], durationMs: number): Reign[] {
  const reigns: Reign[] = [];
  for (const [i, { atMs, cluster }] of looks.entries()) {
    const untilMs = looks[i + 1]?.atMs ?? durationMs;
    const node = cluster?.shards.find(({ id }) => id === shard)?.leader ?? 0;
    const last = reigns[reigns.length - 1];
    if (last?.node === node) reigns[reigns.length - 1] = { ...last, untilMs };
    else reigns.push({ node, fromMs: atMs, untilMs });
  }
  return reigns;
}

/** The nodes that had replicas of the shard, as last seen before that moment; at first sight when it was earlier. */
export function homesOf(shard: number, looks: readonly Look[], atMs: number): number[] {
  const seen = looks.filter(({ cluster }) => cluster !== null);
  const look = seen.filter((candidate) => candidate.atMs <= atMs).pop() ?? seen[0];
  const replicas = look?.cluster?.shards.find(({ id }) => id === shard)?.replicas ?? [];
  return replicas.map(({ node }) => node);
}

const ENDED: readonly string[] = ['done', 'aborted'];

export function isEnded({ state }: { readonly state: string }): boolean {
  return ENDED.includes(state);
}

/**
 * Plans, by when they were first seen and first seen ended. One that began and ended between two looks is as long as the
 * coordinator says.
 */
export function plansOf(looks: readonly Look[]): PlanSpan[] {
  const spans = new Map<number, PlanSpan>();
  for (const { atMs, cluster } of looks) {
    for (const plan of cluster?.plans ?? []) {
      const known = spans.get(plan.id);
      if (known !== undefined && isEnded(known)) continue;
      const lastedMs = isEnded(plan) ? plan.endedMs - plan.begunMs : 0;
      const fromMs = known?.fromMs ?? Math.max(0, atMs - Math.max(0, lastedMs));
      spans.set(plan.id, {
        id: plan.id,
        kind: plan.kind,
        node: plan.node,
        state: plan.state,
        shards: plan.moves.map(({ group }) => group),
        fromMs,
        untilMs: atMs,
      });
    }
  }
  return [...spans.values()];
}
