/** Mutants that each break one rule of a complete node: disk writes, replies, reads, time, snapshots or routing. */
import type { ArenaOptions, Mutant } from './mutant.js';

const ANY: ArenaOptions = { kind: 'node', faults: null };

const PIPELINE_MUTANTS: readonly Mutant[] = [
  {
    name: 'host-acks-before-fsync',
    rule: 'the host confirms a Ready only once its batch is durable',
    arena: { kind: 'node', faults: ['strike_acknowledgement', 'crash', 'crash_all'] },
    file: 'src/replication/host/turn-loop.ts',
    find: '    if (mustPersist || this.open.has(replica)) {\n',
    replace: '    if (this.open.has(replica)) {\n',
  },
  {
    name: 'node-votes-before-fsync',
    rule: 'a vote leaves the node only once it is durable',
    arena: { kind: 'node', faults: ['strike_election', 'crash'] },
    file: 'src/replication/group/replica.ts',
    find: '    host.afterPersist(this, ready.number, ready.mustPersist, ready.messagesAfterPersist);\n',
    replace:
      "    for (const m of ready.messagesAfterPersist) if (m.type === 'vote_response') host.send(this.group, m);\n    host.afterPersist(this, ready.number, ready.mustPersist, ready.messagesAfterPersist);\n",
  },
  {
    name: 'log-applied-twice-at-start',
    rule: 'a restart resumes after the checkpoint that it loaded',
    arena: { kind: 'node', faults: ['crash', 'crash_all', 'stop'] },
    file: 'src/cluster/replicas/recovery.ts',
    find: 'const appliedIndex = loaded?.index ?? (stateLost ? recovered.truncatedIndex : 0);',
    replace: 'const appliedIndex = recovered.truncatedIndex;',
  },
  {
    name: 'checkpoint-of-another-index',
    rule: 'a checkpoint records the index of its last applied entry',
    arena: { kind: 'node', faults: ['crash', 'crash_all', 'stop'] },
    file: 'src/replication/group/snapshots/replica-checkpoints.ts',
    find: '    const index = replica.appliedIndex;\n',
    replace: '    const index = replica.appliedIndex - 1;\n',
  },
  {
    name: 'snapshot-without-state',
    rule: 'an installed snapshot replaces the state',
    arena: { kind: 'node', faults: ['long_crash'] },
    file: 'src/replication/group/snapshots/replica-checkpoints.ts',
    find: '    const loader = this.replica.machine.loader();\n',
    replace:
      '    const loader = { push: () => undefined, finish: () => undefined, drop: () => undefined };\n',
    without: [
      {
        file: 'src/replication/group/snapshots/replica-checkpoints.ts',
        find: 'this.replica.machine.stateHash() === received.meta.stateHash,',
        replace: 'true,',
      },
    ],
  },
  {
    name: 'node-applies-before-commit',
    rule: 'a write is acknowledged to the client only once it is committed',
    arena: { kind: 'node', faults: ['isolate_leader', 'partition', 'crash'] },
    file: 'src/replication/raft/log.ts',
    find: 'return Math.min(this.commit, this.persisted);',
    replace: 'return this.persisted;',
  },
];

const TIME_MUTANTS: readonly Mutant[] = [
  {
    name: 'expiry-by-local-clock',
    rule: 'all replicas apply an entry with the timestamp in the entry',
    arena: { kind: 'node', faults: ['clock', 'crash'] },
    file: 'src/replication/group/entry-applier.ts',
    find: '      replica.machine.apply(index, term, data, batch === null ? null : this);\n',
    replace:
      '      const local = data.slice();\n      new DataView(local.buffer).setBigUint64(1, BigInt(host.clusterClock.nowMs()));\n      replica.machine.apply(index, term, local, this);\n',
  },
  {
    name: 'one-clock-is-a-majority',
    rule: "the cluster's time follows a clock only if a majority of the machines agree with it",
    arena: { kind: 'node', faults: ['clock_jump'] },
    file: 'src/replication/host/cluster-clock.ts',
    find: 'supportOf(clockMs) >= majority',
    replace: 'supportOf(clockMs) >= Math.min(1, majority)',
  },
  {
    name: 'own-clock-without-majority',
    rule: 'without a majority of clocks, a node continues the agreed time instead of using its own clock',
    arena: { kind: 'node', faults: ['clock_jump', 'long_crash'] },
    file: 'src/replication/host/cluster-clock.ts',
    find: "    this.foundBy = 'nobody';\n",
    replace: "    this.foundBy = 'nobody';\n    this.baseMs = ownBaseMs;\n",
  },
];

const ROUTING_MUTANTS: readonly Mutant[] = [
  {
    name: 'lost-write-sent-again',
    rule: 'a write whose link broke is not sent again before it is resolved',
    arena: { kind: 'node', faults: ['bad_network', 'one_way', 'partition'] },
    file: 'src/server/gateway/routing/dispatcher.ts',
    find: '    if (!table.isWrite(pendingIndex) && table.sessionOf(pendingIndex) === null) {\n',
    replace: '    if (!this.isStopped) {\n',
  },
  {
    name: 'unknown-called-rejected',
    rule: 'a write that may have been appended is never reported as rejected',
    arena: { kind: 'node', faults: ['bad_network', 'crash', 'isolate_leader'] },
    file: 'src/server/gateway/routing/dispatcher.ts',
    find: '    if (this.sessionWrites.onLost(pendingIndex)) return;\n',
    replace:
      "    if (pendingIndex >= 0) return this.replies.fail(handle, 'UNAVAILABLE', 'the link broke');\n",
  },
];

const STATE_MUTANTS: readonly Mutant[] = [
  {
    name: 'compare-without-version',
    rule: 'a version comparison succeeds only for that version',
    arena: ANY,
    file: 'src/shard/kv/commands/strings.ts',
    find: '  if (version !== expected) return putCompared(c, false, version);\n  if (!exists',
    replace: '  if (version < expected) return putCompared(c, false, version);\n  if (!exists',
  },
  {
    name: 'version-starts-again',
    rule: "a key's versions are never reused, even after a deletion",
    arena: ANY,
    file: 'src/shard/kv/state/shard-state.ts',
    find: '    this.lastVersion++;\n    this.onChange(kind, this.found, name);',
    replace: '    this.lastVersion--;\n    this.onChange(kind, this.found, name);',
    without: [
      {
        file: 'src/shard/kv/feed/feed.ts',
        find: '    if (version !== this.version + 1) assert(false, `event ${version} after ${this.version}`);\n',
        replace: '',
      },
    ],
  },
  {
    name: 'evicts-what-was-not-named',
    rule: 'an eviction drops the version of an item that the leader chose, and no other item',
    arena: {
      kind: 'node',
      faults: ['transfer', 'crash'],
      swarm: { nodes: 3, replicas: 3, memory: { bytesMax: 0, itemsMax: 8 } },
    },
    file: 'src/shard/kv/requests/internal-commands.ts',
    find: '    if (!state.findVersion(hash, version, isWanted)) {\n',
    replace: `    let isThere = state.findVersion(hash, version, isWanted);
    if (!isThere && kind !== 'reap') state.table.scan(hash, found, () => {
      isThere = isWanted(state.database);
      return false;
    });
    if (!isThere) {
`,
  },
];

const TRANSACTION_MUTANTS: readonly Mutant[] = [
  {
    name: 'watched-keys-not-compared',
    rule: 'a transaction runs nothing when a watched key has changed',
    arena: { kind: 'node', faults: ['transfer'], swarm: { nodes: 3, replicas: 3, memory: null } },
    file: 'src/shard/kv/transactions/transaction.ts',
    find: 'if (hasChanged === true) isUnchanged = false;',
    replace: 'if (hasChanged === true) continue;',
  },
  {
    name: 'half-a-transaction',
    rule: 'all commands of a transaction take effect, or none',
    arena: {
      kind: 'node',
      faults: ['isolate_leader', 'crash'],
      swarm: { nodes: 3, replicas: 3, memory: null },
    },
    file: 'src/shard/kv/transactions/transaction.ts',
    find: '    if (!isFull) {',
    replace: `    if (at === end && c.entry.index % 50 === 0) putNil(out);
    else if (!isFull) {`,
  },
];

export const NODE_MUTANTS: readonly Mutant[] = [
  ...PIPELINE_MUTANTS,
  ...TIME_MUTANTS,
  ...ROUTING_MUTANTS,
  ...STATE_MUTANTS,
  ...TRANSACTION_MUTANTS,
];
