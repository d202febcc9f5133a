/** How the cluster version propagates from the meta group to the shards' logs. */
import { expect, it } from 'vitest';
import type { GroupId } from '../../../../src/foundation/base/index.js';
import type { ShardReplica } from '../../../../src/replication/shard-replica/index.js';
import { Op } from '../../../../src/shard/protocol/index.js';
import { ShardVersions } from '../../../../src/cluster/replicas/shard-settings.js';

interface FakeReplica {
  group: GroupId;
  raft: { role: string };
  serves: boolean;
  kv: { clusterVersion: number };
}

class FakeHost {
  readonly replicas = new Map<GroupId, FakeReplica>();
  /** Group and version of each appended command, in order. */
  appended: string[] = [];

  add(group: GroupId, role: string, clusterVersion: number): ShardReplica {
    const submitWrite = (bytes: Uint8Array, start: number, end: number): void => {
      expect([bytes[start], end - start]).toEqual([Op.raiseVersion, 8]);
      this.appended.push(`${group} ${bytes[end - 1]}`);
    };
    const replica = { group, raft: { role }, serves: role === 'leader', kv: { clusterVersion }, submitWrite };
    this.replicas.set(group, replica);
    return replica as unknown as ShardReplica;
  }

  take(): string[] {
    const taken = this.appended;
    this.appended = [];
    return taken;
  }

  shard(group: GroupId): ShardReplica | null {
    return (this.replicas.get(group) as unknown as ShardReplica | undefined) ?? null;
  }

  shards(): IterableIterator<ShardReplica> {
    return this.replicas.values() as unknown as IterableIterator<ShardReplica>;
  }
}

it('the leader of a shard with an older version appends the new one, and retries until it is applied', () => {
  const host = new FakeHost();
  host.add(1, 'leader', 1);
  host.add(2, 'follower', 1);
  host.add(3, 'leader', 2);
  const versions = new ShardVersions(host, 1);
  versions.poll(0);
  expect(host.take()).toEqual([]);
  versions.onMap({ clusterVersion: 2 });
  versions.poll(10);
  expect(host.take()).toEqual(['1 2']);
  versions.poll(20);
  expect(host.take()).toEqual([]);
  versions.poll(2010);
  expect(host.take()).toEqual(['1 2']);
  (host.replicas.get(1) as FakeReplica).kv.clusterVersion = 2;
  versions.poll(9000);
  versions.onMap({ clusterVersion: 1 });
  versions.poll(19_000);
  expect(host.take()).toEqual([]);
});

it('a new leader appends the version once it serves, and a replaced one does not', () => {
  const host = new FakeHost();
  const versions = new ShardVersions(host, 2);
  const replica = host.add(1, 'leader', 1);
  const fake = host.replicas.get(1) as FakeReplica;
  fake.serves = false;
  versions.onShardRole(replica);
  versions.poll(1);
  expect(host.take()).toEqual([]);
  fake.serves = true;
  versions.poll(2);
  expect(host.take()).toEqual(['1 2']);
  fake.raft.role = 'follower';
  versions.poll(5000);
  fake.raft.role = 'leader';
  versions.poll(10_000);
  expect(host.take()).toEqual([]);
  versions.onShardRole(replica);
  versions.poll(10_001);
  expect(host.take()).toEqual(['1 2']);
  host.replicas.delete(1);
  versions.poll(20_000);
  expect(host.take()).toEqual([]);
});
