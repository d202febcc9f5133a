/**
 * The action weights for the random schedules of chaos.ts. Some bugs need an event order that a uniform mix rarely
 * produces, so each profile makes one kind of order common.
 */
import type { Prng } from '../../../src/foundation/base/index.js';

/**
 *  all         a mix of everything; some fault types are disabled in some runs
 *  elections   mostly campaigns, crashes and slow disks, where votes get lost
 *  members     membership changes while the group is mostly available
 *  votes       only elections, with few messages in flight, so that candidates of the same term meet
 *  majorities  shifting bare majorities: partly replicated entries, and old leaders that keep running (figure 8)
 *  reads       the same at a slower pace, so that deposed leaders have committed entries and receive reads
 *  slow        majorities with disks that stall for a while
 *  power       slow disks, and power loss that drops unsynced writes; few messages are lost, many are late
 *  snapshots   reads with truncated logs, and duplicate or late snapshots
 *  prevotes    reads with prevotes, which replicas consider even while they have a leader
 *  leases      slow-paced reads under long leases, with paused processes
 *  holders     a mostly healthy group whose followers hold leases, with every kind of fault now and then
 *  pairs       members under long leases, in groups of two or three whose logs are slow to read
 *  suspects    reads where a minority of disks lose data, and their replicas are marked suspect
 */
export type ChaosProfile =
  | 'all'
  | 'elections'
  | 'members'
  | 'leases'
  | 'holders'
  | 'pairs'
  | 'votes'
  | 'majorities'
  | 'reads'
  | 'prevotes'
  | 'slow'
  | 'power'
  | 'snapshots'
  | 'suspects';

/** What may happen to a replica. */
type ReplicaAction =
  | 'campaign'
  | 'compact'
  | 'crash'
  | 'fallAsleep'
  | 'lateSnapshot'
  | 'lateVotes'
  | 'loseDisk'
  | 'loseLeader'
  | 'loseLink'
  | 'losePower'
  | 'persist'
  | 'readAt'
  | 'redrawReads'
  | 'releaseFetches'
  | 'remember'
  | 'start'
  | 'stream'
  | 'takeReady'
  | 'tick'
  | 'toggleFetches'
  | 'toggleSlow'
  | 'wake';
/** What may happen to the whole group, or to a replica that the action picks itself. */
type GroupAction =
  | 'campaignUnsaved'
  | 'cutOrHeal'
  | 'deliver'
  | 'doubleOne'
  | 'loseOne'
  | 'losePowerCampaigning'
  | 'loseVote'
  | 'oversleep'
  | 'propose'
  | 'read'
  | 'readOld'
  | 'regroup'
  | 'replay'
  | 'transfer';

export interface ChaosActions
  extends Readonly<Record<ReplicaAction, (id: number) => void>>, Readonly<Record<GroupAction, () => void>> {
  readonly withLeases: boolean;
  readonly members: Readonly<Record<'change' | 'destroyRemoved', () => void>>;
}

export type Schedule = readonly { readonly weight: number; readonly act: (id: number) => void }[];

export function scheduleOf(profile: ChaosProfile, chaos: ChaosActions, options: Prng): Schedule {
  switch (profile) {
    case 'all':
    case 'elections':
    case 'members':
    case 'pairs':
      return mixed(chaos, options, profile);
    case 'holders':
      return holders(chaos, options);
    case 'votes':
      return votes(chaos);
    case 'majorities':
      return majorities(chaos, 1);
    case 'reads':
    case 'prevotes':
      return majorities(chaos, 3);
    case 'leases':
      return [
        ...majorities(chaos, 3),
        { weight: 3, act: () => chaos.doubleOne() },
        { weight: 25, act: (id) => chaos.lateVotes(id) },
        { weight: 1, act: (id) => chaos.fallAsleep(id) },
        { weight: 20, act: () => chaos.oversleep() },
        { weight: 5, act: (id) => chaos.readAt(id) },
      ];
    case 'slow':
      return [
        ...majorities(chaos, 1),
        { weight: 10, act: (id) => chaos.persist(id) },
        { weight: 1, act: (id) => chaos.toggleSlow(id) },
      ];
    case 'power':
      return [
        { weight: 60, act: (id) => chaos.takeReady(id) },
        { weight: 60, act: () => chaos.deliver() },
        { weight: 20, act: (id) => chaos.persist(id) },
        { weight: 10, act: () => chaos.propose() },
        { weight: 5, act: (id) => chaos.tick(id) },
        { weight: 2, act: (id) => chaos.campaign(id) },
        { weight: 1, act: () => chaos.campaignUnsaved() },
        { weight: 1, act: (id) => chaos.losePower(id) },
        { weight: 10, act: () => chaos.losePowerCampaigning() },
      ];
    case 'snapshots':
      return [
        ...majorities(chaos, 3),
        { weight: 4, act: (id) => chaos.compact(id) },
        { weight: 12, act: (id) => chaos.stream(id) },
        { weight: 3, act: () => chaos.doubleOne() },
        { weight: 3, act: (id) => chaos.lateSnapshot(id) },
        { weight: 1, act: (id) => chaos.crash(id) },
        { weight: 10, act: (id) => chaos.start(id) },
      ];
    case 'suspects':
      return [
        ...majorities(chaos, 3).map(({ weight, act }) => ({ weight: 5 * weight, act })),
        { weight: 20, act: (id) => chaos.remember(id) },
        // Rare, because only a few replicas may lose data in one run.
        { weight: 1, act: (id) => chaos.loseDisk(id) },
        { weight: 50, act: () => chaos.loseVote() },
        { weight: 5, act: (id) => chaos.crash(id) },
        { weight: 50, act: (id) => chaos.start(id) },
      ];
  }
}

function mixed(chaos: ChaosActions, options: Prng, profile: ChaosProfile): Schedule {
  const isElections = profile === 'elections';
  const isPairs = profile === 'pairs';
  const changes = profile === 'members' || isPairs ? 1 : 0;
  // Members change only while the group mostly works.
  const factors = changes > 0 ? [0, 0, 0, 1] : [0, 1, 1, 4];
  // Some runs disable some fault types completely, because faults can mask each other.
  const weigh = (weight: number): number => weight * options.pick(factors);
  return [
    { weight: 30, act: (id) => chaos.tick(id) },
    { weight: 60, act: (id) => chaos.takeReady(id) },
    { weight: 60, act: () => chaos.deliver() },
    { weight: 25, act: (id) => chaos.persist(id) },
    { weight: 10, act: () => chaos.propose() },
    { weight: 8, act: () => chaos.read() },
    { weight: weigh(5), act: () => chaos.loseOne() },
    { weight: weigh(5), act: () => chaos.doubleOne() },
    { weight: isElections ? 0 : weigh(2), act: (id) => chaos.toggleSlow(id) },
    { weight: isElections ? 6 : weigh(1), act: (id) => chaos.crash(id) },
    { weight: isElections ? 20 : 3, act: (id) => chaos.start(id) },
    { weight: weigh(2), act: () => chaos.cutOrHeal() },
    { weight: weigh(2), act: (id) => chaos.compact(id) },
    { weight: 5, act: (id) => chaos.stream(id) },
    { weight: weigh(1), act: () => chaos.transfer() },
    { weight: isElections ? 10 : weigh(1), act: (id) => chaos.campaign(id) },
    { weight: weigh(1), act: (id) => chaos.loseLeader(id) },
    { weight: isPairs ? 4 : weigh(2), act: (id) => chaos.toggleFetches(id) },
    { weight: isPairs ? 1 : 3, act: (id) => chaos.releaseFetches(id) },
    { weight: weigh(1), act: (id) => chaos.loseLink(id) },
    { weight: chaos.withLeases ? 1 : 0, act: (id) => chaos.fallAsleep(id) },
    { weight: chaos.withLeases ? 1 : 0, act: (id) => chaos.redrawReads(id) },
    { weight: chaos.withLeases ? 4 : 0, act: (id) => chaos.readAt(id) },
    { weight: weigh(1), act: (id) => chaos.wake(id) },
    { weight: changes * 4, act: () => chaos.members.change() },
    { weight: changes * 8, act: () => chaos.members.destroyRemoved() },
  ];
}

/** A follower gets a lease only while it keeps up, so faults are rare, and each run has only some kinds. */
function holders(chaos: ChaosActions, options: Prng): Schedule {
  const weigh = (weight: number): number => weight * options.pick([0, 1, 3]);
  return [
    { weight: 80, act: (id) => chaos.tick(id) },
    { weight: 900, act: (id) => chaos.takeReady(id) },
    { weight: 700, act: () => chaos.deliver() },
    { weight: 60, act: (id) => chaos.persist(id) },
    { weight: 25, act: () => chaos.propose() },
    { weight: 10, act: (id) => chaos.readAt(id) },
    { weight: 30, act: (id) => chaos.start(id) },
    { weight: 10, act: (id) => chaos.stream(id) },
    { weight: 5, act: () => chaos.members.destroyRemoved() },
    { weight: weigh(5), act: () => chaos.loseOne() },
    { weight: weigh(20), act: () => chaos.replay() },
    { weight: weigh(2), act: (id) => chaos.toggleSlow(id) },
    { weight: weigh(1), act: (id) => chaos.losePower(id) },
    { weight: weigh(1), act: (id) => chaos.crash(id) },
    { weight: weigh(1), act: () => chaos.cutOrHeal() },
    { weight: weigh(1), act: (id) => chaos.fallAsleep(id) },
    { weight: weigh(1), act: (id) => chaos.compact(id) },
    { weight: weigh(1), act: () => chaos.transfer() },
    { weight: weigh(2), act: (id) => chaos.campaign(id) },
    { weight: weigh(1), act: (id) => chaos.loseLeader(id) },
    { weight: weigh(1), act: (id) => chaos.loseLink(id) },
    { weight: weigh(2), act: (id) => chaos.redrawReads(id) },
    { weight: weigh(1), act: () => chaos.members.change() },
  ];
}

function votes(chaos: ChaosActions): Schedule {
  return [
    { weight: 60, act: (id) => chaos.takeReady(id) },
    { weight: 60, act: () => chaos.deliver() },
    { weight: 30, act: (id) => chaos.persist(id) },
    { weight: 6, act: (id) => chaos.crash(id) },
    { weight: 40, act: (id) => chaos.start(id) },
    { weight: 6, act: (id) => chaos.campaign(id) },
  ];
}

/**
 * `pace` sets how long a majority lasts. A short pace leaves entries partly replicated, and a long pace gives leaders
 * time to commit.
 */
function majorities(chaos: ChaosActions, pace: 1 | 3): Schedule {
  return [
    { weight: 20 * pace, act: (id) => chaos.tick(id) },
    { weight: 80 * pace, act: (id) => chaos.takeReady(id) },
    { weight: 80 * pace, act: () => chaos.deliver() },
    { weight: 4 * pace, act: () => chaos.propose() },
    { weight: 2, act: () => chaos.read() },
    { weight: 8, act: () => chaos.readOld() },
    { weight: 5, act: () => chaos.loseOne() },
    { weight: 1, act: () => chaos.regroup() },
    { weight: 1 + pace, act: (id) => chaos.campaign(id) },
  ];
}
