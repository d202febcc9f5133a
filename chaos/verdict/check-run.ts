/** Runs a separate checker for each property that a chaos run must verify. */
import type { PlanInfo } from '../../src/foundation/ports/index.js';
import type { Evidence } from '../evidence.js';
import { expiryBounds } from '../expiry-bounds.js';
import { availabilityOf, type Span } from '../report/outages.js';
import { mayCauseErrors } from '../report/reported-outages.js';
import { groupsServing, isEnded, plansOf } from '../report/run-events.js';
import { rangeFinder, slotOf } from '../slot-ranges.js';
import type { WatchFindings } from '../clients/key-watcher.js';
import { isSlotMigrationFault } from '../cluster/slot-migrations.js';
import { memoryMaxBytes, readsOf } from '../cluster/servers.js';
import { firstFew, type Check } from './check.js';
import { clientWorkloads } from '../clients/workloads.js';
import { checkAppends } from './check-appends.js';
import { checkBackups } from './check-backups.js';
import { checkBalancing } from './check-balancing.js';
import { checkBank } from './check-bank.js';
import { checkCalls, checkTimeouts } from './check-calls.js';
import { checkClusterClients } from './check-cluster-clients.js';
import { checkDisks } from './check-disks.js';
import { checkEnough, watchedCounts } from './check-enough.js';
import { checkFeeds } from './check-feeds.js';
import { checkFollowerReads } from './check-follower-reads.js';
import { checkHolds } from './check-holds.js';
import { checkSlotMigrations } from './check-slot-migrations.js';
import { checkKeys } from './check-keys.js';
import { checkLocks } from './check-locks.js';
import { checkNear } from './check-near.js';
import { countOfKind, rareKinds } from '../faults.js';
import { checkQueues } from './check-queues.js';
import { checkRateLimits } from './check-rate-limits.js';
import { checkHandles, checkMemory } from './check-resources.js';
import { checkSets } from './check-sets.js';
import { checkTier } from './check-tier.js';
import { checkUnawaited } from './check-unawaited.js';
import { checkValues } from './check-values.js';
import { checkWatch } from './check-watch.js';
import { asSpeedCheck, speedCheck } from './verdict.js';

/**
 * Runs the checks. A check is omitted if its evidence couldn't be collected. `checkCourse` then fails and explains why.
 */
export function checkRun(run: Evidence): Check[] {
  const { history, durationMs, lastReads, feeds, zombies, differences, cluster, disks, watch, options, cpu } =
    run;
  const checks = [checkKeys(withEvictions(run), expiryBounds(run.faults)), checkNear(run.near)];
  if (run.followerReads) checks.push(checkFollowerReads(run.followerReads, readsOf(options), durationMs));
  if (run.keyWatch !== null) checks.push(checkWatchOf(run.keyWatch, run));
  if (lastReads !== null && options.workloads.includes('set'))
    checks.push(checkSets(lastReads.added, lastReads.found, evictedKeys(run)));
  if (run.locks !== null) checks.push(checkLocks(run.locks));
  if (run.bank !== null) checks.push(checkBank(run.bank));
  if (run.appends !== null) checks.push(checkAppends(run.appends));
  if (run.queues !== null) checks.push(checkQueues(run.queues, run.faults));
  if (run.proxyCalls !== null) checks.push(checkCalls(run.proxyCalls, run.faults));
  if (run.comparedReads) checks.push(checkValues(run.comparedReads, durationMs));
  checks.push(...checkExtraWorkloads(run));
  if (feeds !== null) checks.push(checkFeeds(feeds));
  if (run.backups !== null) {
    const { operations } = withEvictions(run);
    const hasBank = options.workloads.includes('bank');
    checks.push(checkBackups({ operations, hasBank, appends: run.appends }, run.backups));
  }
  if (zombies !== null) checks.push(checkZombies(zombies));
  if (differences !== null) checks.push(checkReplicas(differences));
  if (cluster !== null) checks.push(checkPlans(cluster.plans));
  if (cluster !== null && disks !== null) checks.push(checkDisks(cluster.shards, disks));
  checks.push(
    checkMemory(watch.usage, memoryMaxBytes(options)),
    checkHandles(watch.usage, run.sockets),
    checkCourse(run),
  );

  const amounts = [
    checkEnough(history.operations, clientWorkloads(options.workloads), durationMs, watchedCounts(run)),
  ];
  if (options.atLeast?.faultsOfEachKind !== undefined) amounts.push(checkFaultCounts(run));
  if (clientWorkloads(options.workloads).some((name) => name === 'register' || name === 'counter'))
    amounts.push(checkUnawaited(history.operations));
  if (options.evicts) amounts.push(checkEvictions(run));
  if (run.metrics) amounts.push(checkTier(run.metrics));
  if (options.faults.some(isSlotMigrationFault))
    amounts.push(checkSlotMigrations(plansOf(watch.samples), run.faults));
  checks.push(...amounts.map((check) => asSpeedCheck(check, cpu)), checkRecovery(run));
  if (run.proxyCalls !== null)
    checks.push(checkTimeouts(run.proxyCalls, cpu, run.faults.filter(mayCauseErrors), outagesOf(run)));
  return checks;
}

function checkExtraWorkloads({ coordination, libraries, balance, faults, cpu }: Evidence): Check[] {
  const { earlyMs } = expiryBounds(faults);
  const checks = coordination?.holds.map((found) => checkHolds(found, earlyMs)) ?? [];
  if (coordination?.rateLimits) checks.push(checkRateLimits(coordination.rateLimits, earlyMs));
  if (libraries) checks.push(checkClusterClients(libraries));
  return balance ? [...checks, ...checkBalancing(balance, cpu)] : checks;
}

export const UNCHECKED_FROM_OUTSIDE: readonly string[] = [
  "disks, memory, handles: they need the nodes' data directories and processes",
  "near: tags of near caches are kept outside the run's key prefix",
  "bank, serializable, proxy: their keys are outside the run's key prefix",
  "followers: the nodes' metrics also count other clients' reads",
  'locks: other clients may have transactions in progress',
  'queues, backups, tier, evictions, feeds: they need a cluster that is set up for them',
  "starvation: the nodes' machines can't be measured, so the speed checks assume that they have enough CPU",
];

/** Keys in an existing cluster may expire a second early, because its machines' clocks may differ or be changed. */
const OUTSIDE_EXPIRY = { ...expiryBounds([]), earlyMs: (): number => 1_000 };

/** The checks that are possible against an existing cluster. */
export function checkFromOutside(run: Evidence): Check[] {
  const { history, durationMs, lastReads, zombies, differences, cluster, options } = run;
  const counts = { ...watchedCounts(run), nearHits: null };
  const enough = checkEnough(history.operations, clientWorkloads(options.workloads), durationMs, counts);
  const checks = [checkKeys(history, OUTSIDE_EXPIRY)];
  if (run.keyWatch !== null) checks.push(checkWatchOf(run.keyWatch, run));
  if (lastReads !== null && options.workloads.includes('set'))
    checks.push(checkSets(lastReads.added, lastReads.found));
  if (zombies !== null) checks.push(checkZombies(zombies));
  if (differences !== null) checks.push(checkReplicas(differences));
  if (cluster !== null) checks.push(checkPlans(cluster.plans));
  const holds = `all ${run.faults.length} faults ended, and the run's keys are deleted`;
  return [...checks, { ...checkCourse(run), holds }, asSpeedCheck(enough, run.cpu)];
}

function outagesOf({ history, ranges, durationMs }: Evidence): Span[] {
  const availability = availabilityOf(history.operations, ranges.length, rangeFinder(ranges), durationMs);
  return availability.flatMap(({ outages }) => outages);
}

function checkWatchOf(findings: WatchFindings, { watch }: Pick<Evidence, 'watch'>): Check {
  return checkWatch(findings, (key, span) =>
    groupsServing(slotOf(key), watch.samples, span).filter((id) => id > 0),
  );
}

/** An eviction is checked like an acknowledged deletion. */
function withEvictions({
  history,
  evictions,
}: Pick<Evidence, 'history' | 'evictions'>): Pick<Evidence['history'], 'operations' | 'acknowledged'> {
  return {
    operations: [...history.operations, ...evictions],
    acknowledged: history.acknowledged + evictions.length,
  };
}

/** Incorrect evictions show up in the key histories. This checks that the run had any evictions at all. */
export function checkEvictions({ evictions }: Pick<Evidence, 'evictions'>): Check {
  return {
    name: 'evictions',
    holds: `the nodes evicted ${evictions.length} items that clients had written`,
    problems: evictions.length === 0 ? ['nothing was evicted'] : [],
  };
}

function evictedKeys({ evictions }: Pick<Evidence, 'evictions'>): ReadonlySet<string> {
  return new Set(evictions.map(({ asked }) => asked.key));
}

export function checkFaultCounts({
  faults,
  options,
}: Pick<Evidence, 'faults'> & { options: Pick<Evidence['options'], 'faults' | 'atLeast'> }): Check {
  const timesMin = options.atLeast?.faultsOfEachKind ?? 0;
  return {
    name: 'fault-counts',
    holds: `every kind of fault was injected at least ${timesMin} times`,
    problems: rareKinds(options.faults, faults, timesMin).map(
      (kind) => `${kind} was injected only ${countOfKind(faults, kind)} times; expected at least ${timesMin}`,
    ),
  };
}

export function checkRecovery({ slowSteps, cpu }: Pick<Evidence, 'slowSteps' | 'cpu'>): Check {
  return speedCheck(
    'recovery',
    'restarts, repairs, plans and the final cleanup all finished in time',
    slowSteps,
    cpu,
  );
}

function checkZombies(zombies: readonly string[]): Check {
  return {
    name: 'zombies',
    holds:
      'after the faults, each shard has one leader, no node runs a removed replica, and the meta group agrees',
    problems: firstFew(zombies),
  };
}

export function checkReplicas(differences: readonly string[]): Check {
  return {
    name: 'replicas',
    holds: 'all replicas of each shard hold the same data',
    problems: firstFew(differences),
  };
}

export function checkPlans(plans: readonly PlanInfo[]): Check {
  const open = plans.filter((plan) => !isEnded(plan));
  return {
    name: 'plans',
    holds: 'every coordinator plan has finished',
    problems: firstFew(open.map(({ id, kind, state, note }) => `plan ${id} (${kind}) is ${state}: ${note}`)),
  };
}

/**
 * Checks that the run had no errors and that every fault ended. A fault has no end time if it failed partway, for
 * example because a node didn't come back.
 */
export function checkCourse({ faults, errors }: Pick<Evidence, 'faults' | 'errors'>): Check {
  const endless = faults.filter(({ untilMs }) => untilMs === 0);
  return {
    name: 'course',
    holds: `all ${faults.length} faults ended, and every node came back`,
    problems: firstFew([
      ...endless.map(
        ({ kind, node, fromMs }) =>
          `${kind} of node ${node}, which started at ${Math.round(fromMs / 1000)} s, never ended`,
      ),
      ...errors,
    ]),
  };
}
