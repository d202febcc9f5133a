/** Formats Readys and replicas as text, which the scripted tests compare. */
import {
  describeConfiguration,
  describeEntries,
  describeMessage,
} from '../../../src/replication/raft/index.js';
import type {
  FetchRequest,
  HardState,
  RaftStatus,
  ReadOutcome,
  Ready,
  RoleChange,
} from '../../../src/replication/raft/index.js';

function describeHardState(hardState: HardState): string {
  return `term=${hardState.term} vote=${hardState.vote} commit=${hardState.commit}`;
}

function describeRoleChange(change: RoleChange): string {
  return `${change.role} term=${change.term} leader=${change.leader}`;
}

function describeFetch(fetch: FetchRequest): string {
  const purpose = fetch.purpose === 'apply' ? 'to apply' : `for ${fetch.purpose}`;
  return `#${fetch.id} [${fetch.lo}, ${fetch.hi}) ${purpose}`;
}

function describeReadOutcome(outcome: ReadOutcome): string {
  return outcome.kind === 'confirmed'
    ? `read ${outcome.context} confirmed at ${outcome.index}`
    : `read ${outcome.context} aborted, leader=${outcome.leader}`;
}

/** Formats a Ready with one line for each kind of content, and one for each message. */
export function describeReady(ready: Ready): string {
  const lines = [`ready ${ready.number}${ready.mustPersist ? ' must persist' : ''}`];
  const section = (name: string, items: readonly string[]): void => {
    for (const item of items) lines.push(`  ${name}: ${item}`);
  };
  if (ready.roleChange !== null) section('role', [describeRoleChange(ready.roleChange)]);
  if (ready.hardState !== null) section('hard state', [describeHardState(ready.hardState)]);
  if (ready.snapshot !== null) {
    const { index, term, configuration } = ready.snapshot;
    section('snapshot', [`${index}@${term} ${describeConfiguration(configuration)}`]);
  }
  if (ready.entries.length > 0) section('entries', [describeEntries(ready.entries)]);
  section('send', ready.messages.map(describeMessage));
  section('send when persisted', ready.messagesAfterPersist.map(describeMessage));
  if (ready.committed.length > 0) section('apply', [describeEntries(ready.committed)]);
  section('read', ready.reads.map(describeReadOutcome));
  section('fetch', ready.fetches.map(describeFetch));
  if (ready.removedFromVersion > 0) section('removed', [`since v${ready.removedFromVersion}`]);
  if (ready.snapshotsWanted.length > 0) section('snapshot wanted', [ready.snapshotsWanted.join(' ')]);
  return lines.join('\n');
}

/** Formats a status with one line for the replica, and one for each follower. */
export function describeStatus(status: RaftStatus): string {
  const { configuration } = status;
  const head =
    `${status.id} ${status.role} term=${status.term} vote=${status.vote} leader=${status.leader}` +
    ` log=[${status.firstIndex}, ${status.lastIndex}] commit=${status.commit} applied=${status.applied}` +
    ` persisted=${status.persisted}` +
    (configuration.version === 1 ? '' : ` ${describeConfiguration(configuration)}`) +
    (status.transferTarget === 0 ? '' : ` handing over to ${status.transferTarget}`);
  const followers = status.followers.map(
    (f) =>
      `  ${f.id} ${f.state} match=${f.match} next=${f.next}` +
      (f.recentlyActive ? '' : ' inactive') +
      (f.suspect ? ' suspect' : '') +
      (f.inflightMessages === 0 ? '' : ` inflight=${f.inflightMessages}`),
  );
  return [head, ...followers].join('\n');
}
