/** Helpers for tests in which a planted bug halts the replicas of one of two shards. */
import { expect } from 'vitest';
import { must } from '../../../src/foundation/base/index.js';
import type { ReplicaStatus } from '../../../src/cluster/membership/node-status.js';
import type { PoisonedKey } from '../bugs/poisoned-key.js';
import { askRedis } from '../clients/resp-call.js';
import type { Machine } from '../world/cluster.js';
import { DoctorWorld } from './doctor-world.js';

export const WAIT_MS = 60_000;
/** With two shards, keys with the tag `{b}` are in the first shard, and keys with `{a}` are in the second. */
export const SHARD = 1;
export const POISON = '{b}poison';
export const INTERNAL = /internal error.*hit a bug/;

export function start(bug: PoisonedKey, seed: number, nodes = 3, shards = 2): DoctorWorld {
  const world = new DoctorWorld(shards, seed, { createNode: bug.createNode, nodes });
  world.checkers.allowsMachineFailures = true;
  world.run(5_000);
  expect(world.ask(['SET', '{b}old', 'kept']).join()).toContain('OK');
  return world;
}

export const replicaOn = (world: DoctorWorld, machine: Machine): ReplicaStatus | undefined =>
  world.cluster.status(machine)?.replicas.find(({ group }) => group === SHARD);
export const metric = ({ life }: Machine, name: string): number => life?.metrics.sum(name) ?? 0;
export const followersOf = (world: DoctorWorld): Machine[] =>
  world.three.filter((m) => m !== world.leaderOf(SHARD));

export function untilHalted(
  world: DoctorWorld,
  machines: readonly Machine[],
): { index: number; position: number } {
  const halts = () => machines.map((machine) => replicaOn(world, machine)?.halt);
  world.until('halted', WAIT_MS, () =>
    halts().every((halt) => halt?.state === 'halted') ? null : JSON.stringify(halts()),
  );
  const { index, position } = must(halts()[0], 'a halt');
  return { index, position };
}

/** Waits until these machines are the shard's voters and have the same state. */
export function untilHealthy(world: DoctorWorld, machines: readonly Machine[] = world.three): void {
  world.until('healthy', WAIT_MS, () => {
    const replicas = machines.map((machine) => replicaOn(world, machine));
    const isHealthy = (one?: ReplicaStatus): boolean =>
      one !== undefined &&
      one.halt === undefined &&
      one.suspect === null &&
      one.applied === one.lastIndex &&
      one.hash === replicas[0]?.hash &&
      one.configuration.homes.length === machines.length &&
      one.configuration.voters.includes(one.replica);
    const isLed = replicas.some((one) => one?.role === 'leader');
    return isLed && replicas.every(isHealthy) ? null : JSON.stringify(replicas);
  });
}

export function skip(
  world: DoctorWorld,
  { index, position }: { index: number; position: number },
  ...withoutNodes: number[]
) {
  let reply: string | null = null;
  const request = {
    action: 'skip',
    group: SHARD,
    index,
    position,
    withoutNodes,
    dryRun: false,
    forwarded: false,
  } as const;
  const machine = must(
    world.cluster.machines.find(({ life }) => life !== null),
    'a machine',
  );
  world.cluster.call(machine, 'manage', request, (failure) => (reply = failure?.message ?? 'skipped'));
  return (): string => {
    world.until('answered', WAIT_MS, () => (reply === null ? 'no answer' : null));
    return must<string>(reply, 'an answer');
  };
}

/** Sends one entry in which the failing request is between two other requests. It changes a key before it throws. */
export function sendPoisonedEntry(world: DoctorWorld): string[] {
  return world.ask(['INCR', '{b}before'], ['MSET', '{b}half', '1', POISON, '1'], ['INCR', '{b}after']);
}

export function expectSkipped(world: DoctorWorld, via: Machine): void {
  const keys = ['{b}old', '{b}before', '{b}half', '{b}after'];
  expect(askRedis(world, via, ['MGET', ...keys])).toBe('[kept 1 (nil) 1]');
}
