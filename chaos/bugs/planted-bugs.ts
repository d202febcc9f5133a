/**
 * Server builds with one deliberately broken rule each, which prove that a chaos run would detect such a bug. Each is
 * the normal build with one or two edits (chaos/processes/edited-build.ts), so the released package has no switch that
 * enables them. Each bug lists the faults that trigger it and the workloads that it affects.
 */
import type { Edit } from '../processes/edited-build.js';
import type { WorkloadName } from '../clients/workloads.js';
import type { FaultName } from '../faults.js';

export const BUGS = [
  'no-fsync',
  'read-without-quorum',
  'holder-skipped',
  'sessions-off',
  'fence-ignored',
  'local-expiry',
  'stale-for-ever',
  'evicts-others',
  'probe-unread',
  'position-ignored',
  'replies-dropped',
  'commit-forgotten',
  'reads-unvalidated',
  'stored-replies-dropped',
  'lock-stolen',
  'versions-restarted',
  'lease-unending',
  'window-restarted',
  'window-unending',
  'redirects-outdated',
  'balancer-restless',
  'balancer-idle',
] as const;
export type BugName = (typeof BUGS)[number];

export interface PlantedBug {
  /** The rule that the bug breaks. */
  readonly rule: string;
  readonly edits: readonly Edit[];
  readonly faults: readonly FaultName[];
  readonly workloads: readonly WorkloadName[];
  /** The bug only appears if the cluster evicts keys. */
  readonly evicts?: true;
  /** The bug only appears with `reads: lease`. */
  readonly needsLeases?: true;
  /** At least one of these checkers must detect the bug. Failures of other checkers don't count. */
  readonly seenBy: readonly string[];
}

export const PLANTED_BUGS: Readonly<Record<BugName, PlantedBug>> = {
  'no-fsync': {
    rule: 'acknowledged writes survive a power cut on all nodes',
    edits: [{ file: 'server/node/create-node.js', from: 'sync: settings.log.sync,', to: 'sync: false,' }],
    faults: ['blackout'],
    workloads: ['set', 'register'],
    seenBy: ['linearizable', 'sets'],
  },
  'read-without-quorum': {
    rule: 'a leader serves reads only after a quorum confirms that it is still the leader',
    edits: [
      {
        file: 'replication/raft/read-index.js',
        from: 'state.reads.add(context, mayWait);',
        to: "state.outbox.addRead({ kind: 'confirmed', context, index: state.log.commit });",
      },
      // Without this second edit, an isolated leader would step down within a second, and would rarely serve a stale
      // read.
      {
        file: 'replication/raft/tick.js',
        from: 'state.options.checkQuorum && !isQuorumActive(state)',
        to: 'false',
      },
    ],
    faults: ['partition', 'pause'],
    workloads: ['register'],
    seenBy: ['linearizable'],
  },
  'holder-skipped': {
    rule: 'a write takes effect only once every lease holder has it, or that lease has run out',
    edits: [
      { file: 'replication/raft/leases.js', from: 'index = Math.min(index, receivedBy(follower));', to: '' },
    ],
    faults: ['partition', 'one-way', 'flap'],
    workloads: ['register', 'counter'],
    needsLeases: true,
    seenBy: ['linearizable'],
  },
  'sessions-off': {
    rule: 'a write that is retried in the same session is applied only once',
    edits: [
      {
        file: 'shard/kv/requests/request-runner.js',
        from: 'context.request.isWrite && hasSession(bytes, start)',
        to: 'false',
      },
    ],
    faults: ['kill', 'partition', 'coordinator'],
    workloads: ['counter', 'set'],
    seenBy: ['linearizable', 'sets'],
  },
  'fence-ignored': {
    rule: 'a replica that was removed from its group stops and is deleted',
    edits: [
      {
        file: 'cluster/replicas/lifecycle.js',
        from: 'onRemoved(replica, version) {',
        to: 'onRemoved(replica, version) {\n        return;',
      },
    ],
    faults: ['migrate'],
    workloads: ['register'],
    seenBy: ['disks'],
  },
  'local-expiry': {
    rule: "keys expire by the time in the log, regardless of a node's clock",
    edits: [
      {
        file: 'shard/kv/state/shard-state.js',
        from: 'if (expiryMs <= this.timestampMs)',
        to: 'if (expiryMs <= Date.now())',
      },
    ],
    faults: ['clock'],
    workloads: ['ttl'],
    seenBy: ['linearizable', 'replicas'],
  },
  'stale-for-ever': {
    rule: 'a stale read never returns data older than its staleness bound',
    edits: [
      {
        file: 'replication/group/reads/read-index.js',
        from: 'if (ageMs > boundMs)',
        to: 'if (ageMs === Infinity)',
      },
    ],
    faults: ['partition', 'one-way'],
    workloads: ['register', 'steady'],
    seenBy: ['linearizable'],
  },
  'evicts-others': {
    rule: 'an eviction removes only the item version that the leader chose',
    edits: [
      {
        file: 'shard/kv/requests/internal-commands.js',
        from: 'if (!state.findVersion(hash, version, isWanted))',
        to: `let isThere = false;
        state.table.scan(hash, found, () => {
            isThere = isWanted(state.database);
            return false;
        });
        if (!isThere)`,
      },
    ],
    faults: ['coordinator'],
    workloads: ['register', 'set'],
    evicts: true,
    seenBy: ['linearizable', 'sets'],
  },
  'probe-unread': {
    rule: 'a node returns a watch probe only after it has read the shard',
    edits: [
      {
        file: 'server/api/grpc/watched-shards.js',
        from: 'shard.probe = probe;',
        to: `shard.probe = shard.returnedProbe = probe;
            this.hasNewProbes = true;
            if (shard.isAnnounced)
                this.addMessage(shard, { probe });`,
      },
    ],
    faults: ['partition', 'one-way'],
    workloads: ['register'],
    seenBy: ['near'],
  },
  'position-ignored': {
    rule: 'a reopened watch resumes from its saved positions',
    edits: [
      {
        file: 'server/api/grpc/watches.js',
        from: 'new WatchedShards(filter, from, ',
        to: 'new WatchedShards(filter, [], ',
      },
    ],
    faults: ['kill', 'partition'],
    workloads: ['register'],
    seenBy: ['watch'],
  },
  'replies-dropped': {
    rule: "a popped job reaches its client even if the leader's response is lost",
    edits: [
      {
        file: 'shard/kv/sessions/sessions.js',
        from: 'mayBeLong || end - start <= ALWAYS_STORED_BYTES_MAX || this.hasBytes(session, session.longBytes, 0)',
        to: 'end - start <= 31',
      },
      // Without this delay, a fault would rarely come between a pop's commit and its response.
      {
        file: 'server/gateway/forwarding/forward-server.js',
        from: 'this.deps.host.atTurnEnd(this.onTurnEnd);',
        to: 'setTimeout(this.onTurnEnd, 100);',
      },
    ],
    // If nodes die too, the check must tolerate some lost jobs.
    faults: ['partition', 'one-way'],
    workloads: ['queue'],
    seenBy: ['queues'],
  },
  'commit-forgotten': {
    rule: 'a committed transaction completes in all its shards, even if its coordinator crashes',
    edits: [
      {
        file: 'server/gateway/transactions/resolver.js',
        from: 'finish(lastByte === 1)',
        to: 'finish(false)',
      },
      {
        file: 'server/gateway/transactions/resolver.js',
        from: 'encodeFinish(w, id, true)',
        to: 'encodeFinish(w, id, false)',
      },
    ],
    faults: ['kill', 'partition'],
    workloads: ['bank'],
    seenBy: ['bank'],
  },
  'reads-unvalidated': {
    rule: 'a cross-shard read is retried if one of its keys changes in the meantime',
    edits: [{ file: 'shard/kv/transactions/parts.js', from: 'hasExpired || hasChanged ? 0 : 1', to: '1' }],
    faults: ['slow-net'],
    workloads: ['append'],
    seenBy: ['serializable'],
  },
  'stored-replies-dropped': {
    rule: 'a write that the proxy resends gets its original reply, and runs only once',
    edits: [
      {
        file: 'shard/kv/sessions/connection-sessions.js',
        from: 'this.sessions.store(session, tag.sequence, w.buffer, start, w.length, mayBeLong);',
        to: '',
      },
    ],
    faults: ['kill', 'pause', 'partition'],
    workloads: ['proxy'],
    seenBy: ['proxy'],
  },
  'lock-stolen': {
    rule: 'a lock is granted only if its key is free',
    edits: [
      {
        file: 'shard/kv/commands/strings.js',
        from: 'if (version !== expected)\n        return putCompared(c, false, version);\n    if (!exists',
        to: 'if (version !== expected && expected !== 0)\n        return putCompared(c, false, version);\n    if (!exists',
      },
    ],
    faults: ['kill'],
    workloads: ['lock'],
    seenBy: ['sdk-locks'],
  },
  'versions-restarted': {
    rule: 'fencing tokens keep increasing when their key moves to another shard',
    edits: [
      {
        file: 'shard/kv/state/shard-state.js',
        from: 'this.lastVersion = Math.max(this.lastVersion, slotMigration.versionFloor);',
        to: ';',
      },
    ],
    faults: ['split'],
    workloads: ['semaphore'],
    seenBy: ['semaphores'],
  },
  'lease-unending': {
    rule: 'the leadership of a crashed process expires',
    edits: [
      {
        file: 'shard/kv/commands/strings.js',
        from: 'c.storeArgument(exists, expiryMs, 2) ? c.state.lastVersion',
        to: 'c.storeArgument(exists, NO_EXPIRY, 2) ? c.state.lastVersion',
      },
    ],
    faults: ['kill'],
    workloads: ['election'],
    seenBy: ['elections'],
  },
  'window-restarted': {
    rule: "a rate limit's counter is created only if it doesn't exist",
    edits: [
      {
        file: 'server/api/grpc/operation.js',
        from: 'const condition = isSet ?',
        to: "const condition = isSet && form !== 'nested' ?",
      },
    ],
    faults: ['kill'],
    workloads: ['rate-limit'],
    seenBy: ['rate-limits'],
  },
  'window-unending': {
    rule: "a rate limit's counter expires at the end of its window",
    edits: [
      {
        file: 'server/api/grpc/operation.js',
        from: "putWord(w, 'keepttl');",
        to: "putWord(w, 'keepttl');\nif (form === 'nested') return null;",
      },
    ],
    faults: ['kill'],
    workloads: ['rate-limit'],
    seenBy: ['rate-limits'],
  },
  'redirects-outdated': {
    rule: 'a redirect names the leader of the shard that owns the slot now',
    edits: [
      {
        file: 'server/api/resp/listener-routing.js',
        from: 'this.map = this.directory.map();',
        to: 'if (this.map.shardIdOfSlot(0) < 0) this.map = this.directory.map();',
      },
      {
        file: 'server/api/resp/listener-routing.js',
        from: 'const shard = directory.map().shardIdOfSlot(slot);',
        to: 'const shard = this.map.shardIdOfSlot(slot);',
      },
    ],
    faults: ['split', 'transfer'],
    workloads: ['cluster-client'],
    seenBy: ['cluster-clients'],
  },
  'balancer-restless': {
    rule: 'the balancer moves a leader only if that makes the load more even',
    edits: [
      {
        file: 'foundation/topology/load-spread.js',
        from: 'return highestAfter < highestBefore && gain >= 2 * moved * margin ? { moves, gain } : none;',
        to: 'return { moves, gain: Math.abs(gain) + 1 };',
      },
    ],
    faults: ['transfer'],
    workloads: ['balance'],
    seenBy: ['balancing'],
  },
  'balancer-idle': {
    rule: 'the balancer relieves an overloaded node',
    edits: [
      {
        file: 'cluster/coordinator/balancing/policy.js',
        from: 'highest >= loadMin &&',
        to: 'highest < loadMin &&',
      },
    ],
    faults: ['transfer'],
    workloads: ['balance'],
    seenBy: ['balancing'],
  },
};
