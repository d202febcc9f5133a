/** Findings about how the cluster is used: access, backups, prefix rules, limits and transactions. */
import {
  FAILURE_GAP_MS_MAX,
  HANGING_MS,
  numbered,
  type CommandFailure,
  type LimitHit,
  type NodeId,
} from '../../foundation/base/index.js';
import type { StuckTransaction } from '../../foundation/ports/index.js';
import { parseReadOnly, RESTART_REASONS } from '../../foundation/settings/index.js';
import { lineOf } from '../bytes-text.js';
import { LOST_HISTORY, lostHistoryChoices } from '../copies/source-history.js';
import { continueRestore, describeRestore } from '../health.js';
import { parseStatus, ruleReportsOf, usageOf } from '../node-status.js';
import { bytesText, count, durationText, shellWord } from '../text.js';
import { nodesText, reportOf, type Facts, type NodeFacts } from './facts.js';
import { FINDING_KINDS, notice, problem, type Finding } from './finding.js';

/** `AccessStatus` of server/admin/access/node-access.ts. */
interface Reported {
  readonly hasUsers: boolean;
  readonly isOpen: boolean;
  readonly isRecovery: boolean;
  readonly openListeners: readonly string[];
  readonly plainListeners: readonly string[];
}

const CLOSE = 'quorate user disable default';

export function findInAccess({ nodes }: Facts): Finding[] {
  const reports = nodes.flatMap((node) => {
    const { access } = (node.status === null ? {} : parseStatus(node.status)) as { access?: Reported };
    return access === undefined ? [] : [{ id: node.id, ...access }];
  });
  const listeners = (kind: 'openListeners' | 'plainListeners'): string => {
    const having = reports.filter((report) => report[kind].length > 0);
    const names = new Set(having.flatMap((report) => report[kind]));
    return having.length === 0 ? '' : `${[...names].join(', ')} on ${nodesText(having.map(({ id }) => id))}`;
  };
  const [open, plain] = [listeners('openListeners'), listeners('plainListeners')];
  const found: Finding[] = [];
  const what =
    open === ''
      ? "the cluster has users, but clients on the nodes' own machines can connect without logging in"
      : `other machines can connect to ${open} without logging in`;
  if (reports.some(({ hasUsers, isOpen }) => hasUsers && isOpen)) {
    found.push(notice('login_optional', what, 'once all clients log in, disable anonymous access', CLOSE));
  } else if (open !== '') {
    const next = 'add an administrator, and a user for each application (docs/operations/security.md)';
    found.push(notice('no_users', what, next, 'quorate user add admin --role admin'));
  }
  if (plain !== '') {
    const next =
      'give the nodes certificates, and restart them one by one (docs/operations/security.md#enable-tls-without-downtime)';
    found.push(notice('tls_off', `other machines can connect to ${plain} without TLS`, next));
  }
  for (const { id } of reports.filter(({ isRecovery }) => isRecovery)) {
    const next = 'restart it without auth.recovery';
    found.push(problem('recovery_on', `node ${id} gives full access to every client on its machine`, next));
  }
  return [...found, ...nodes.flatMap(checkAuditTrail)];
}

function checkAuditTrail(node: NodeFacts): Finding[] {
  const lost = reportOf(node).recent?.lostAuditLines ?? 0;
  if (lost === 0) return [];
  const next = 'its log shows why. Make audit.directory writable, or record fewer commands (audit.data)';
  return [
    notice(
      'audit_lost',
      `node ${node.id} has lost ${count(lost, 'audit trail line')} in the last hour`,
      next,
    ),
  ];
}

const UNFINISHED = 'cancel it with `quorate restore --abort`, or resume it if it is no longer running';
const NOT_EXPECTED = "if you don't expect backups: quorate config set backup.ageMsMax off";

/** Finds overdue backups and unfinished restores. */
export function findInBackups({ cluster }: Facts): Finding[] {
  const { restore, backup } = cluster ?? {};
  if (restore)
    return [problem('restore_unfinished', describeRestore(restore), UNFINISHED, continueRestore(restore))];
  if (backup === undefined || backup.ageMsMax === 0) return [];
  const { last, ageMs, ageMsMax } = backup;
  if (last === null) {
    const next = `create one with \`quorate backup create TARGET\`; ${NOT_EXPECTED}`;
    return [problem('backup_old', 'the cluster has no backup, but backup.ageMsMax requires one', next)];
  }
  if (ageMs <= ageMsMax) return [];
  const isOld = `is ${durationText(ageMs)} old, but the limit is ${durationText(ageMsMax)}`;
  const findOut = `find out why backups have stopped (${NOT_EXPECTED})`;
  return [
    problem(
      'backup_old',
      `the last backup, ${last.id} in ${last.target}, ${isOld}`,
      `${findOut}. Create one now, adding --key-file if your backups are encrypted`,
      `quorate backup create ${shellWord(last.target)}`,
    ),
  ];
}

/** Finds an archive that has stopped or can't keep up. */
export function findInArchive({ cluster }: Facts): Finding[] {
  const { archive = null, archiveLagMs = 0, archiveLagMsMax = 0 } = cluster?.backup ?? {};
  if (archive === null || archiveLagMsMax === 0 || archiveLagMs <= archiveLagMsMax) return [];
  return [
    problem(
      'archive_behind',
      `the archive in ${archive.target} has had no new restore point for ${durationText(archiveLagMs)}, so that period can't be restored`,
      'check that `quorate backup archive` is running, and read its output; the target may be full or slow. ' +
        "If you don't expect an archive: quorate config set archive.lagMsMax off",
    ),
  ];
}

/** A cluster that a copy writes to is meant to reject other writes, and `findInFollowing` checks it. */
export function findReadOnly({ settings }: Facts): Finding[] {
  const readOnly = parseReadOnly(settings.get('readOnly') ?? 'off');
  if (readOnly === null || readOnly.writer !== 0) return [];
  // Two writable clusters would diverge, so the command isn't one to run as is.
  const next =
    'if that no longer applies, and no other cluster has taken over its clients, allow writes with `quorate config set readOnly off`';
  return [
    problem('read_only', `the cluster is read-only, so it rejects all writes: ${readOnly.reason}`, next),
  ];
}

/** The same as in the alert `QuorateFollowerBehind`. */
const FOLLOW_LAG_MS_MAX = 60_000;

/** Checks a cluster that `quorate import` or `quorate follow` is copying into. */
export function findInFollowing({ cluster, settings, nodes }: Facts): Finding[] {
  const readOnly = parseReadOnly(settings.get('readOnly') ?? 'off');
  if (cluster === null || readOnly === null || readOnly.writer === 0) return [];
  if (settings.get('readOnly.history') === LOST_HISTORY) {
    const what = 'this cluster no longer follows its source, because the source may have lost data';
    return [problem('follower_stopped', what, lostHistoryChoices('the command that followed it'))];
  }
  if (cluster.copiedUpToMs === 0) {
    const next = 'if the command that makes the copy is no longer running, run it again';
    return [notice('copy_unfinished', `the cluster is read-only: ${cluster.readOnly}`, next)];
  }
  // A node that is cut off would measure the lag of its own view.
  const coordinator = nodes.find(({ id }) => id === cluster.coordinator);
  const lagMs = 1000 * (coordinator?.metrics?.max('follow_lag_seconds') ?? 0);
  if (lagMs <= FOLLOW_LAG_MS_MAX) return [];
  return [
    problem(
      'follower_behind',
      `this cluster is ${durationText(lagMs)} behind the source that it follows`,
      'check that `quorate follow` or `quorate import --follow` is running, and can reach both the source and this cluster. ' +
        'If it has to rescan a Redis that reports no changes, it stays this far behind until you promote the cluster',
    ),
  ];
}

export function findIncompleteIndexes({ nodes }: Facts): Finding[] {
  const reports = ruleReportsOf(nodes.map(({ status }) => status));
  const incomplete = new Map(
    reports.filter(({ indexingShards }) => indexingShards > 0).map((rule) => [rule.pattern, rule]),
  );
  return [...incomplete.values()].map((rule) => {
    const { indexingShards, indexBytes } = usageOf(rule, reports);
    return notice(
      'index_incomplete',
      `the index of ${rule.pattern} is incomplete in ${count(indexingShards, 'shard')}, and uses ${bytesText(indexBytes)} so far`,
      'if it has stopped growing, memory is full. Add memory, remove the rule, or set it again without --ordered',
    );
  });
}

/** With fewer hits in the whole cluster, a command or script isn't reported. */
export const HITS_REPORTED_MIN = 3;
const LIMIT_FINDINGS_MAX = 10;

/** Finds the commands and scripts that keep hitting a limit, starting with the most hits. */
export function findLimitHits({ nodes }: Facts): Finding[] {
  const totals = new Map<string, LimitHit>();
  for (const { status } of nodes) {
    const { limitHits = [] } = (status === null ? {} : parseStatus(status)) as { limitHits?: LimitHit[] };
    for (const hit of limitHits) {
      const key = `${hit.limit} ${hit.source}`;
      totals.set(key, { ...hit, count: hit.count + (totals.get(key)?.count ?? 0) });
    }
  }
  return [...totals.values()]
    .filter((hit) => hit.count >= HITS_REPORTED_MIN)
    .sort((a, b) => b.count - a.count)
    .slice(0, LIMIT_FINDINGS_MAX)
    .map((hit) =>
      notice(
        'limit_hit',
        `${hit.source} has recently failed ${hit.count} times because of the limit ${hit.limit}`,
        `${howToRaise(hit.setting)} (docs/reference/limits.md)`,
      ),
    );
}

function howToRaise(setting: string | null): string {
  if (setting === null) return 'no setting raises this limit, so change the client to stay below it';
  const how =
    setting in RESTART_REASONS ? 'and restart the nodes' : `with \`quorate config set ${setting} VALUE\``;
  return `change the client to stay below the limit, or raise ${setting} ${how}, unless it is at its maximum`;
}

/** A failover causes a shorter burst of errors, which needs no action. */
const FAILING_MS_MIN = 3000;
const ERRORS_NAMED_MAX = 3;
/** Other checks find the causes of these errors in the cluster's state, so a short time without one is enough. */
const STATE_ERROR = /^(OOM|MISCONF|READONLY|LOADING|CLUSTERDOWN) /;
const STATE_ERROR_GAP_MS_MAX = 2000;

type NodeFailure = CommandFailure & { readonly node: NodeId };

/**
 * Reports the latest period in which commands kept failing, whether or not one of the `others` explains it. A period
 * that has ended is only a notice.
 */
export function findFailingCommands({ nodes }: Facts, others: readonly Finding[]): Finding[] {
  const failures = nodes.flatMap((node) =>
    (reportOf(node).failures ?? []).map((failure) => ({ ...failure, node: node.id })),
  );
  const periods: NodeFailure[][] = [];
  let startAgoMs = -Infinity;
  for (const failure of failures.toSorted((a, b) => a.agoMs - b.agoMs)) {
    if (failure.agoMs - startAgoMs > FAILURE_GAP_MS_MAX) periods.push([]);
    periods.at(-1)?.push(failure);
    startAgoMs = Math.max(startAgoMs, failure.agoMs + failure.forMs);
  }
  return periods.flatMap((period) => checkFailingPeriod(period, others)).slice(0, 1);
}

function spanOf(failures: readonly NodeFailure[]) {
  const agoMs = Math.min(...failures.map((failure) => failure.agoMs));
  const forMs = Math.max(...failures.map((failure) => failure.agoMs + failure.forMs)) - agoMs;
  const total = failures.reduce((sum, failure) => sum + failure.count, 0);
  return { agoMs, forMs, total, isSustained: total >= HITS_REPORTED_MIN && forMs >= FAILING_MS_MIN };
}

function checkFailingPeriod(failures: readonly NodeFailure[], others: readonly Finding[]): Finding[] {
  const { agoMs, forMs, total, isSustained } = spanOf(failures);
  if (!isSustained) return [];
  const totals = new Map<string, number>();
  for (const failure of failures) totals.set(failure.error, (totals.get(failure.error) ?? 0) + failure.count);
  const errors = [...totals]
    .sort((a, b) => b[1] - a[1])
    .slice(0, ERRORS_NAMED_MAX)
    .map(([error, times]) => `${times} with "${error}"`);
  const where = nodesText([...new Set(failures.map(({ node }) => node))].sort((a, b) => a - b));
  const what = `${count(total, 'command')} failed on ${where} within ${durationText(forMs)}`;
  const events = `quorate events --since ${Math.ceil((forMs + agoMs) / 60_000) + 1}m`;
  const ongoing = spanOf(
    failures.filter((failure) => !STATE_ERROR.test(failure.error) || failure.agoMs <= STATE_ERROR_GAP_MS_MAX),
  );
  if (!ongoing.isSustained || ongoing.agoMs > FAILURE_GAP_MS_MAX) {
    const ended = `${what}, the last one ${durationText(agoMs)} ago: ${errors.join(', ')}`;
    return [notice('commands_failing', ended, 'to see what happened', events)];
  }
  const next = others.some(({ severity }) => severity === 'problem')
    ? 'fix the other problems first. To see what has happened'
    : 'the other checks found no problem that explains this. Look up the error in docs/operations/troubleshooting.md, and see what has happened';
  return [problem('commands_failing', `${what}: ${errors.join(', ')}`, next, events)];
}

/** Like `findFailingCommands`, for commands that get no reply. */
export function findHangingCommands({ nodes }: Facts, others: readonly Finding[]): Finding[] {
  const hangs = nodes.flatMap((node) => {
    const { hang } = reportOf(node);
    return hang === undefined || hang.forMs < FAILING_MS_MIN ? [] : [{ ...hang, id: node.id }];
  });
  if (hangs.length === 0) return [];
  const sorted = (ids: readonly number[]): number[] => [...new Set(ids)].sort((a, b) => a - b);
  const busy = sorted(hangs.flatMap(({ busyShards }) => busyShards));
  const shards = sorted(hangs.flatMap((hang) => hang.shards));
  const what =
    `commands have been hanging on ${nodesText(hangs.map(({ id }) => id))} for ${durationText(Math.max(...hangs.map(({ forMs }) => forMs)))}: ` +
    `they wait more than ${HANGING_MS} ms, or until their deadline, for ${shards.length === 0 ? 'a cross-shard transaction' : numbered('shard', shards)}`;
  if (busy.length > 0) {
    const cause = `${numbered('shard', busy)} ${busy.length === 1 ? 'is' : 'are'} busy with a long request`;
    const next = 'find the long scripts or commands, and divide their work into smaller requests';
    return [problem('commands_hanging', `${what}, and ${cause}`, next, 'quorate slowlog')];
  }
  const next = others.some(({ severity }) => severity === 'problem')
    ? 'fix the other problems first. To see the load and the slow commands'
    : 'the other checks found no problem that explains this. Look for an overloaded node, a slow disk or slow commands';
  return [problem('commands_hanging', what, next, 'quorate top --once', 'quorate slowlog')];
}

export function findPausedClients({ nodes }: Facts): Finding[] {
  const paused = nodes.flatMap((node) => {
    const { pause } = reportOf(node);
    return pause === undefined || pause.forMs + pause.leftMs < FAILING_MS_MIN
      ? []
      : [{ ...pause, id: node.id }];
  });
  if (paused.length === 0) return [];
  const left = durationText(Math.max(...paused.map(({ leftMs }) => leftMs)));
  return [
    problem(
      'clients_paused',
      `CLIENT PAUSE holds back the commands of Redis clients on ${nodesText(paused.map(({ id }) => id))}, for another ${left}`,
      'wait for the pause to end. If it holds back only writes, you can end it with CLIENT UNPAUSE',
    ),
  ];
}

const KEYS_NAMED_MAX = 8;

/**
 * Finds stuck transactions. Only a transaction's primary shard knows whether it committed. Returns one finding for each
 * primary shard that other shards are waiting for.
 */
export function findStuckTransactions({ stuck, cluster }: Facts): Finding[] {
  return [...new Set(stuck.map(({ primary }) => primary))].map((primary) => {
    const parts = stuck.filter((part) => part.primary === primary);
    const shards = [...new Set(parts.map(({ shard }) => shard))].sort((a, b) => a - b);
    const voters =
      cluster?.shards.find(({ id }) => id === primary)?.replicas.filter(({ isLearner }) => !isLearner) ?? [];
    const away = voters
      .map(({ node }) => node)
      .filter((node) => cluster?.nodes.find(({ id }) => id === node)?.isAlive !== true);
    const isLost = away.length > 0 && 2 * away.length >= voters.length;
    const what =
      `transactions have kept keys in ${numbered('shard', shards)} locked for ${durationText(Math.max(...parts.map(({ ageMs }) => ageMs)))}, ` +
      `and commands on them fail with TRYAGAIN: ${lockedKeysText(parts)}. ` +
      `Only shard ${primary} knows whether the transactions committed, and ${isLost ? 'it has lost quorum' : "it isn't responding"}`;
    const next = isLost
      ? `restart ${nodesText(away)}, which releases the locks and loses no data. If that is impossible, running \`quorate shard recover\` on shard ${primary} also releases them, but may leave a transaction half applied. To see its replicas`
      : `the locks are released as soon as shard ${primary} has a leader that the other nodes can reach. Fix the other findings, and check that shard`;
    return problem('transactions_stuck', what, next, `quorate shard show ${primary}`);
  });
}

function lockedKeysText(parts: readonly StuckTransaction[]): string {
  const whole = new Set(parts.filter(({ isWholeShard }) => isWholeShard).map(({ shard }) => shard));
  const rest = parts.filter(({ shard }) => !whole.has(shard));
  const names = rest.flatMap(({ keys }) => keys).slice(0, KEYS_NAMED_MAX);
  const unnamed = rest.reduce((sum, { keyCount }) => sum + keyCount, 0) - names.length;
  return [
    ...[...whole].map((shard) => `all keys of shard ${shard}`),
    ...new Set(names.map((name) => lineOf(name))),
    ...(unnamed === 0
      ? []
      : [
          names.length === 0
            ? `${count(unnamed, 'key')} that you aren't allowed to read`
            : `and ${unnamed} more`,
        ]),
  ].join(', ');
}

/**
 * Converts the cluster's advice (server/monitor/advice.ts) to findings. Kinds that only a newer build knows are
 * omitted.
 */
export function findAdvice({ advice }: Facts): Finding[] {
  return advice.flatMap(({ kind, subject, what, next, commands }) => {
    const known = FINDING_KINDS.find((each) => each === kind);
    const report = known === 'shard_too_large' || known === 'slot_filling' ? problem : notice;
    return known === undefined ? [] : report(known, `${subject}: ${what}`, next, ...commands);
  });
}
