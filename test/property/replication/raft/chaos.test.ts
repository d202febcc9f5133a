/**
 * Goal: Raft's guarantees hold under any schedule, and the cluster works at the end. Method: RaftChaos runs with many
 * seeds. A failure reports its seed. Set RAFT_SEED to run only that seed, or RAFT_SEEDS to run more seeds.
 */
import { expect, test } from 'vitest';
import { RaftChaos } from '../../../support/raft/chaos.js';
import type { ChaosProfile } from '../../../support/raft/chaos-schedules.js';
import { seedsToPlay } from '../../../support/runner/run-length.js';

const ONLY = process.env['RAFT_SEED'];
const SEEDS = Number(process.env['RAFT_SEEDS'] ?? seedsToPlay(240));
const STEPS = 2500;

function makeChaos(seed: number): RaftChaos {
  return new RaftChaos(seed, seed % 2 === 0 ? 'all' : 'elections');
}

test('one leader per term, equal logs, nothing committed lost, no stale read', () => {
  const total = { elections: 0, confirmed: 0, aborted: 0, crashes: 0, installs: 0, applied: 0, sleeps: 0 };
  const first = ONLY === undefined ? 1 : Number(ONLY);
  const last = ONLY === undefined ? SEEDS : first;
  for (let seed = first; seed <= last; seed++) {
    const chaos = makeChaos(seed);
    try {
      chaos.run(STEPS);
      chaos.heal();
    } catch (error) {
      throw new Error(`RAFT_SEED=${seed}: ${String(error)}`, { cause: error });
    }
    for (const key of Object.keys(total) as (keyof typeof total)[]) total[key] += chaos.counts[key];
  }
  // The rare code paths were covered too.
  if (ONLY === undefined) for (const count of Object.values(total)) expect(count).toBeGreaterThan(SEEDS / 10);
});

test('the guarantees hold while members are added and removed', () => {
  const total = { changes: 0, joints: 0, rejected: 0, removed: 0 };
  const first = ONLY === undefined ? 1 : Number(ONLY);
  const last = ONLY === undefined ? SEEDS : first;
  for (let seed = first; seed <= last; seed++) {
    const chaos = new RaftChaos(seed, 'members');
    try {
      chaos.run(STEPS);
      chaos.heal();
    } catch (error) {
      throw new Error(`RAFT_SEED=${seed} (members): ${String(error)}`, { cause: error });
    }
    for (const key of Object.keys(total) as (keyof typeof total)[]) total[key] += chaos.members.counts[key];
  }
  if (ONLY === undefined) for (const count of Object.values(total)) expect(count).toBeGreaterThan(SEEDS / 10);
});

test('a leader with a lease has every committed entry, through crashes and membership changes', () => {
  const total = { leased: 0, crashes: 0, elections: 0, changes: 0 };
  const first = ONLY === undefined ? 1 : Number(ONLY);
  const last = ONLY === undefined ? SEEDS : first;
  for (let seed = first; seed <= last; seed++) {
    const chaos = new RaftChaos(seed, seed % 2 === 0 ? 'all' : 'members', true);
    try {
      chaos.run(2 * STEPS);
    } catch (error) {
      throw new Error(`RAFT_SEED=${seed} (leases): ${String(error)}`, { cause: error });
    }
    const counts = { ...chaos.counts, ...chaos.members.counts };
    for (const key of Object.keys(total) as (keyof typeof total)[]) total[key] += counts[key];
  }
  if (ONLY === undefined) for (const count of Object.values(total)) expect(count).toBeGreaterThan(SEEDS / 10);
});

test('a follower with a lease has every committed entry, under drift, restarts and changing settings', () => {
  const total = { held: 0, crashes: 0, elections: 0, installs: 0, changes: 0 };
  const first = ONLY === undefined ? 1 : Number(ONLY);
  const last = ONLY === undefined ? Math.ceil(SEEDS / 4) : first;
  for (let seed = first; seed <= last; seed++) {
    const chaos = new RaftChaos(seed, 'holders');
    try {
      chaos.run(8 * STEPS);
      chaos.heal();
    } catch (error) {
      throw new Error(`RAFT_SEED=${seed} (holders): ${String(error)}`, { cause: error });
    }
    const counts = { ...chaos.counts, ...chaos.members.counts };
    for (const key of Object.keys(total) as (keyof typeof total)[]) total[key] += counts[key];
  }
  if (ONLY !== undefined) return;
  for (const count of Object.values(total)) expect(count).toBeGreaterThan(last / 10);
  expect(total.held).toBeGreaterThan(last * 1000);
});

test('the guarantees hold under schedules with many faults of one kind', () => {
  const profiles: ChaosProfile[] = [
    'votes',
    'majorities',
    'reads',
    'prevotes',
    'slow',
    'snapshots',
    'suspects',
    'leases',
    'pairs',
  ];
  const seeds = Math.ceil(SEEDS / 16);
  for (const profile of profiles) {
    let elections = 0;
    for (let seed = 1; seed <= seeds; seed++) {
      const chaos = new RaftChaos(seed, profile);
      try {
        chaos.run(STEPS);
        chaos.heal();
      } catch (error) {
        throw new Error(`RAFT_SEED=${seed} (${profile}): ${String(error)}`, { cause: error });
      }
      elections += chaos.counts.elections;
    }
    expect(elections, profile).toBeGreaterThanOrEqual(seeds);
  }
});

test('the guarantees hold with slow disks, whose replicas lose power before anything is durable', () => {
  const total = { elections: 0, crashes: 0, applied: 0 };
  const first = ONLY === undefined ? 1 : Number(ONLY);
  const last = ONLY === undefined ? SEEDS : first;
  for (let seed = first; seed <= last; seed++) {
    const chaos = new RaftChaos(seed, 'power');
    try {
      chaos.run(STEPS);
      chaos.heal();
    } catch (error) {
      throw new Error(`RAFT_SEED=${seed} (power): ${String(error)}`, { cause: error });
    }
    for (const key of Object.keys(total) as (keyof typeof total)[]) total[key] += chaos.counts[key];
  }
  if (ONLY === undefined) for (const count of Object.values(total)) expect(count).toBeGreaterThan(SEEDS);
});

test('the same seed gives the same run', () => {
  const runs = [makeChaos(8), makeChaos(8)];
  for (const run of runs) run.run(1000);
  expect(runs[0]?.counts).toEqual(runs[1]?.counts);
  expect(runs[0]?.cluster.network).toEqual(runs[1]?.cluster.network);
});
