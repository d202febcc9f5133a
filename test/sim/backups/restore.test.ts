/**
 * `quorate restore` against simulated clusters: different topologies, prefixes, TTLs, bad backups, and interruptions.
 */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { expect, onTestFinished, test } from 'vitest';

import { crc32 } from '../../../src/adapters/hashes.js';
import { ByteWriter, encodeUtf8 } from '../../../src/foundation/base/index.js';
import { viewOfString } from '../../../src/operations/backups/key-selection.js';
import { compressedFormOf } from '../../../src/operations/compression.js';
import { KeyRecordKind, putKeyRecord, viewOfValue } from '../../../src/replication/codec/index.js';
import { decodeManifest, encodeManifest } from '../../../src/operations/backups/manifest.js';
import type { ControlMethods, RestoreState } from '../../../src/foundation/ports/index.js';
import { BackupWorld } from '../worlds/backup-world.js';

const RESTORE = 'restore backups';

/** Backs up a cluster with two shards, and creates a new cluster to restore it into. */
async function backedUp(count: number, valueBytes = 10, shards = 3, nodes = 3) {
  const source = new BackupWorld(2, 1, undefined, { nodes: 1 });
  const keys = source.fill('key:', count, valueBytes);
  await source.json('config set rebalance manual');
  await source.json('backup create backups');
  const { store } = source;
  return {
    source,
    store,
    keys,
    contents: source.contents(keys),
    copy: new BackupWorld(shards, 2, store, { nodes }),
  };
}

test('H5 a new cluster with a different topology gets keys, databases, settings, rules and users', async () => {
  const source = new BackupWorld(5, 1);
  const keys = [...source.fill('key:', 500), ...source.fill('{tag}', 5)];
  source.ask(['SELECT', '15'], ['SET', 'far', 'away']);
  for (const words of [
    'config set eviction.policy lfu --yes',
    'config set memory.max 1gb --yes',
    'config set rebalance manual',
  ])
    await source.json(words);
  await source.json("rules set 'key:*' --max-memory 1mb --yes");
  source.ask(
    ['ACL', 'SETUSER', 'shop', 'on', '>old', '~key:*', '+@all'],
    ['ACL', 'SETUSER', 'ann', 'on', '>old', '+@all'],
  );
  await source.json('backup create backups');

  const copy = new BackupWorld(2, 2, source.store, { nodes: 2 });
  await copy.json('config set rebalance auto');
  copy.ask(['ACL', 'SETUSER', 'ann', 'on', '>new', '+@all']);
  expect(await copy.json(`${RESTORE} --dry-run`)).toMatchObject({ keys: 506, dryRun: true, users: true });
  expect(copy.number('DBSIZE')).toBe(0);
  const { out } = await copy.quorate(RESTORE);
  expect(out).toMatch(
    /^restored 506 keys.*\nthe keys are as of \S+Z\nthe restore includes these settings and rules: eviction.policy, reads, rule:key:\*\n/,
  );
  expect(out).toMatch(
    /skipped the setting memory.max, which is 1gb in the backup.*\nskipped the setting rebalance/,
  );
  expect(copy.contents(keys)).toBe(source.contents(keys));
  expect(copy.ask(['SELECT', '15'], ['GET', 'far']).join()).toContain('away');
  expect(copy.ask(['AUTH', 'shop', 'old'], ['GET', 'key:1'], ['GET', 'far']).join()).toMatch(
    /OK.*key:1.*NOPERM/,
  );
  expect(copy.ask(['AUTH', 'ann', 'new']).join()).toContain('OK');
  expect((await copy.quorate('config get eviction.policy')).out).toContain('lfu');

  const again = await copy.quorate(RESTORE);
  expect([again.code, again.err]).toEqual([
    3,
    expect.stringMatching(/has 506 keys: nothing was restored.*\n.*--into/),
  ]);
});

test('a prefix is restored into a running cluster, with TTLs kept or rebased', async () => {
  const world = new BackupWorld(3, 3);
  world.fill('cart:', 20);
  world.fill('user:', 20);
  world.ask(['SET', 'cart:short', 'a', 'EX', '20'], ['SET', 'cart:long', 'b', 'EX', '1000']);
  await world.json('backup create backups');
  world.run(30_000);
  world.ask(['DEL', 'cart:1', 'cart:long', 'user:1'], ['SET', 'cart:2', 'newer']);
  let served = '';
  world.beforeCall = (method) =>
    void (method === 'restoreShard' && (served ||= world.ask(['GET', 'user:2']).join()));

  const into = `${RESTORE} --prefix cart: --into`;
  expect(await world.json(`${into} cart:`)).toMatchObject({ keys: 2, existingKeys: 19, expiredKeys: 1 });
  expect(served).toContain('user:2');
  expect(world.ask(['MGET', 'cart:1', 'cart:2']).join()).toMatch(/cart:1.*newer/);
  expect(world.number('EXISTS', 'user:1', 'cart:short')).toBe(0);
  expect(world.number('TTL', 'cart:long')).toBeLessThan(971);

  expect(await world.json(`${into} old: --ttl rebase`)).toMatchObject({ keys: 22, expiredKeys: 0 });
  expect(world.number('TTL', 'old:short')).toBeGreaterThan(15);
  expect(world.number('TTL', 'old:short')).toBeLessThanOrEqual(20);
  expect(world.number('TTL', 'old:3')).toBe(-1);

  expect((await world.quorate(`${into} cart: --replace`)).err).toContain(
    'will be overwritten: nothing was changed',
  );
  expect(await world.json(`${into} cart: --replace --yes`)).toMatchObject({ keys: 21 });
  expect(world.ask(['GET', 'cart:2']).join()).toContain('cart:2');
});

test('H6 a flipped bit, a missing file and a manifest of another version are reported, and nothing is written', async () => {
  const { source, store, copy } = await backedUp(40, 10, 1, 1);
  source.beforeCall = (method) => void (method === 'backupCut' && source.fill('key:', 10, 20));
  await source.json('backup create backups --keep 1');
  source.beforeCall = () => undefined;
  const rejection = async (): Promise<string> => {
    const [verified, restored] = [await copy.quorate('backup verify backups'), await copy.quorate(RESTORE)];
    expect([verified.code, restored.code]).not.toContain(0);
    return restored.err;
  };
  const changing = new Set<string>();
  copy.beforeCall = (method, _, request) => {
    const { action = '' } = request as { action?: string };
    if (['set', 'put', 'add'].includes(action)) changing.add(method);
  };
  expect(store.files.size).toBe(5);
  for (const [name, bytes] of [...store.files]) {
    for (const at of [0, bytes.length >> 1, bytes.length - 1]) {
      store.files.set(name, bytes.with(at, (bytes[at] ?? 0) ^ 4));
      expect(await rejection()).toContain(`${name} is corrupt`);
    }
    store.files.delete(name);
    expect(await rejection()).toMatch(
      name.endsWith('.json') ? 'is unfinished: it has no manifest' : `${name} is missing`,
    );
    store.files.set(name, bytes);
  }
  const name = store.find('manifest.json');
  const manifest = decodeManifest(name, store.files.get(name) ?? new Uint8Array(), crc32);
  store.files.set(name, encodeManifest({ ...manifest, clusterVersion: 99 }, crc32));
  expect(await rejection()).toMatch(
    /has cluster version 99.*\n.*use the version of quorate that created the backup/,
  );
  store.files.set(name, encodeManifest({ ...manifest, format: 20 }, crc32));
  expect(await rejection()).toContain('has format 20, but this build supports format 19');
  expect([...changing]).toEqual([]);

  // Nothing is removed while a manifest can't be read.
  const { code, out } = await source.quorate('backup create backups --keep 1');
  expect([code, out, store.files.size]).toEqual([
    1,
    expect.stringContaining("old backups couldn't be removed"),
    9,
  ]);
});

test('H7 a restore that is killed at any step leaves the cluster empty, closed or complete, and can be resumed or aborted', async () => {
  const { copy, keys, contents } = await backedUp(60);
  const empty = copy.contents(keys);
  const seen = new Set<string>();
  for (let steps = 0, isKilled = true; isKilled; steps++) {
    isKilled = await copy.kill(RESTORE, steps);
    copy.run(500);
    const found = copy.contents(keys);
    const { problems } = JSON.parse((await copy.quorate('status --json')).out) as { problems: string[] };
    const state = found === empty ? 'empty' : found === contents ? 'whole' : 'closed';
    seen.add(state);
    expect(problems.join().includes('is unfinished')).toBe(state === 'closed');
    if (state === 'closed') {
      expect(found).toMatch(/LOADING.*\n.*LOADING/);
      if (steps % 2 === 0) {
        await copy.kill('restore --abort --yes', steps % 13);
        copy.run(500);
        expect([empty, found]).toContain(copy.contents(keys));
      }
      if (steps % 4 === 0 && (await copy.quorate('restore --abort --yes')).code === 0) {
        expect(copy.contents(keys)).toBe(empty);
        seen.add('aborted');
      }
    }
    if (state !== 'whole') await copy.json(RESTORE);
    expect(copy.contents(keys)).toBe(contents);
    expect((await copy.quorate('config get rebalance')).out).toContain('manual');
    copy.ask(['FLUSHALL']);
    await copy.json('config reset rebalance');
  }
  expect([...seen].sort()).toEqual(['aborted', 'closed', 'empty', 'whole']);
});

test('H7 a restore survives leader failures, and a batch that arrives after it finishes is rejected', async () => {
  const { copy, keys, contents } = await backedUp(1500, 500);
  const batches: ControlMethods['restoreShard']['request'][] = [];
  copy.beforeCall = (method, address, request) => {
    const batch = request as (typeof batches)[number];
    if (
      method !== 'restoreShard' ||
      batch.action !== 'put' ||
      batches.push(batch) % 4 !== 2 ||
      batches.length > 6
    )
      return;
    const machine = copy.cluster.machines.find(({ settings }) => settings.grpc === address);
    if (!machine?.life) return;
    copy.cluster.crash(machine, 'power');
    copy.cluster.start(machine);
  };
  await copy.json(RESTORE);
  copy.until('ready', 30_000, () => (copy.cluster.ready ? null : 'not yet'));
  expect(copy.contents(keys)).toBe(contents);

  copy.ask(['FLUSHALL']);
  const replies: string[] = [];
  const { client } = copy.network.control(copy.loop.owner());
  for (const batch of batches)
    client.call(copy.leaderOf(batch.shard).settings.grpc, 'restoreShard', batch, 1000, (failure) =>
      replies.push(failure?.code ?? 'written'),
    );
  copy.run(2000);
  expect([new Set(replies), copy.number('DBSIZE')]).toEqual([new Set(['STALE_MAP']), 0]);
});

test("a leader checks the compressed strings that it is sent, and applies the cluster's rules to them", async () => {
  const { store } = await backedUp(1, 10, 1, 1);
  const copy = new BackupWorld(1, 2, store, { nodes: 1, compressedBytesMin: 1024 });
  await copy.json('rules set secret:* --compress off');
  const text = 'page'.repeat(1000);
  const compressed = compressedFormOf(encodeUtf8(text)) as Uint8Array;
  const restoreAs = (key: string, value: Uint8Array) => {
    const records = new ByteWriter();
    putKeyRecord(
      records,
      KeyRecordKind.put,
      0,
      0,
      viewOfString(encodeUtf8(key), value),
      viewOfValue(value, true),
    );
    copy.beforeCall = (method, _address, request) => {
      if (method === 'restoreShard' && 'action' in request && request.action === 'add')
        Object.assign(request, { records: records.view() });
    };
    return copy.quorate(`${RESTORE} --into new:`);
  };
  const withWrongLength = compressed.with(3, (compressed[3] as number) + 1);
  for (const malformed of [compressed.subarray(0, -1), withWrongLength])
    expect((await restoreAs('page', malformed)).err).toContain('malformed records');
  expect(copy.number('DBSIZE')).toBe(0);
  for (const key of ['page', 'secret:page']) {
    expect(await restoreAs(key, compressed)).toMatchObject({ code: 0 });
    expect(copy.ask(['GET', key]).join()).toContain(text);
    expect(copy.number('MEMORY', 'USAGE', key) > text.length).toBe(key === 'secret:page');
  }
});

test('H7 a cluster that is too small stays closed, whatever its eviction policy', async () => {
  const { copy, keys, contents } = await backedUp(3000, 10, 1, 1);
  await copy.json('config set memory.maxItems 2500 --yes');
  copy.run(5_000);
  for (const policy of ['none', 'lru']) {
    await copy.json(`config set eviction.policy ${policy} --yes`);
    const { code, err } = await copy.quorate(`${RESTORE} --timeout 5s`);
    expect([code, err]).toEqual([
      1,
      expect.stringMatching(/is unfinished: .*\n.*give the nodes more memory/),
    ]);
    expect(copy.contents(keys)).toContain('LOADING');
  }
  expect((await copy.quorate('backup create backups')).err).toContain('the cluster is being restored');
  expect((await copy.quorate(`${RESTORE} --ttl rebase`)).err).toMatch(/is unfinished.*\n.*--abort/);
  await copy.json('config reset memory.maxItems');
  copy.run(5_000);
  await copy.json(RESTORE);
  expect(copy.contents(keys)).toBe(contents);
});

test('H7 keys with a TTL do not mask evicted keys, and keys that get a TTL from a rule do not count as lost', async () => {
  const source = new BackupWorld(1, 6, undefined, { nodes: 1 });
  source.ask(...Array.from({ length: 1500 }, (_, i) => ['SET', `short:${i}`, 'v', 'EX', '100000']));
  source.fill('key:', 1500);
  await source.json('backup create backups');
  const copy = new BackupWorld(1, 7, source.store, { nodes: 1 });
  await copy.json("rules set 'key:*' --max-memory 40kb --evict lru --yes");
  copy.run(5_000);
  expect((await copy.quorate(RESTORE)).err).toMatch(
    /has 1500 keys without a TTL, but the cluster has kept only/,
  );
  await copy.json("rules remove 'key:*' --yes");
  await copy.json("rules set 'key:*' --ttl 1h --yes");
  copy.run(5_000);
  await copy.json(RESTORE);
  expect([copy.number('DBSIZE'), copy.number('TTL', 'key:1') > 0]).toEqual([3000, true]);
});

test('a newer backup from another cluster in the target is not restored silently', async () => {
  const { source, store, copy } = await backedUp(5, 10, 1, 1);
  const other = new BackupWorld(1, 8, store, { nodes: 1 });
  other.run(source.loop.now() + 60_000);
  other.fill('key:', 3, 20);
  const { id } = await other.json<{ id: string }>('backup create backups');
  const into = `${RESTORE} --into old:`;
  const { code, err } = await source.quorate(into);
  expect([code, err, source.number('DBSIZE')]).toEqual([
    3,
    expect.stringContaining('backups from other clusters'),
    5,
  ]);
  expect(await source.json(`${into} --backup ${id}`)).toMatchObject({ keys: 3 });
  const whole = await copy.quorate(RESTORE);
  expect([whole.code, copy.number('DBSIZE')]).toEqual([3, 0]);
  expect(whole.err).toMatch(/--backup \S+ \(5 keys.*--backup \S+ \(3 keys/);
});

test('an empty newest backup is restored only by its id if an older one has keys', async () => {
  const { source, store, copy } = await backedUp(5, 10, 1, 1);
  const older = path.dirname(store.find('manifest.json'));
  source.ask(['FLUSHALL']);
  copy.run(source.loop.now() + 60_000);
  for (const world of [source, copy]) {
    await world.json('backup create backups');
    const { code, err } = await world.quorate(RESTORE);
    expect([code, err]).toEqual([3, expect.stringContaining(`is empty, but ${older} is not`)]);
  }
  expect(await copy.json(`${RESTORE} --backup ${older}`)).toMatchObject({ keys: 5 });
});

test('a restore of a prefix that matches no key fails', async () => {
  const { source } = await backedUp(5, 10, 1, 1);
  const { code, err } = await source.quorate(`${RESTORE} --prefix cart: --into cart:`);
  expect([code, err]).toEqual([3, expect.stringContaining('has no keys that start with "cart:"')]);
  expect(await source.json('restore --abort')).toEqual({ aborted: null });
});

test('a restore fails if the cluster has evicted keys that have an expiry', async () => {
  const source = new BackupWorld(1, 6, undefined, { nodes: 1 });
  source.ask(...Array.from({ length: 3000 }, (_, i) => ['SET', `session:${i}`, 'v', 'EX', '100000']));
  await source.json('backup create backups');
  const copy = new BackupWorld(1, 7, source.store, { nodes: 1 });
  await copy.json("rules set 'session:*' --max-memory 60kb --evict lru --yes");
  copy.run(5_000);
  expect((await copy.quorate(RESTORE)).err).toMatch(
    /has 3000 keys that have not expired, but the cluster has kept only/,
  );
});

/** Changes the restore record as another run of the command would. Returns the rejection, or 'ok'. */
function setRecord(world: BackupWorld, expected: string, restore: RestoreState | null): string {
  let reply = '';
  const request = { action: 'set', expected, restore, users: new Uint8Array(0) } as const;
  const { client } = world.network.control(world.loop.owner());
  client.call(
    world.leaderOf(0).settings.grpc,
    'restoreState',
    request,
    1000,
    (failure) => (reply = failure?.message ?? 'ok'),
  );
  world.run(500);
  return reply;
}

type StateRequest = ControlMethods['restoreState']['request'];

test('an abort that is confirmed after the restore began its last step is rejected, and removes no key', async () => {
  const { copy, keys, contents } = await backedUp(20, 10, 1, 1);
  let before: RestoreState | null = null;
  let reply = '';
  copy.beforeCall = (method, _, request) => {
    const { action, restore } = request as StateRequest;
    if (method !== 'restoreState' || action !== 'set') return;
    if (restore?.isFinishing === false) before = restore;
    if (restore === null && before !== null) reply = setRecord(copy, before.id, { ...before, id: 'abort' });
  };
  await copy.json(RESTORE);
  expect([reply, copy.contents(keys)]).toEqual([expect.stringContaining('can only be finished'), contents]);
});

test('a restore that another run has aborted does not report success, and the last call of a run may be repeated', async () => {
  const { source } = await backedUp(20, 10, 1, 1);
  let held: RestoreState | null = null;
  const replies: string[] = [];
  source.beforeCall = (method, _, request) => {
    const { action, restore } = request as StateRequest;
    if (method !== 'restoreState' || action !== 'set') return;
    if (restore !== null) held = restore;
    else if (held !== null) {
      replies.push(setRecord(source, held.id, { ...held, id: 'abort' }));
      replies.push(setRecord(source, 'abort', null), setRecord(source, 'abort', null));
    }
  };
  const { code, err } = await source.quorate(`${RESTORE} --into old:`);
  expect([replies, code, err]).toEqual([
    ['ok', 'ok', 'ok'],
    3,
    expect.stringContaining('already finished or aborted'),
  ]);
});

test('a backup includes cold tier keys, and a restore needs no more memory for them than the source did', async () => {
  const source = new BackupWorld(1, 5, undefined, { nodes: 1 });
  const copy = new BackupWorld(2, 6, source.store, { nodes: 1 });
  for (const world of [source, copy]) await world.json('config set memory.maxItems 1500 --yes');
  await source.json("rules set 'key:*' --max-disk 100mb --yes");
  for (const world of [source, copy]) world.run(5_000);
  const keys = [...'abcdefgh'].flatMap((letter) => source.fill(`key:${letter}`, 500));
  source.beforeCall = (method) =>
    void (method === 'backupCut' && source.ask(['APPEND', 'key:a1', 'more'], ['DEL', 'key:a2']));
  await source.json('backup create backups');
  expect(await copy.json(RESTORE)).toMatchObject({ keys: 3999 });
  expect(copy.contents(keys)).toBe(source.contents(keys));
});

test('a value that is too large for one call is restored in pieces', async () => {
  const world = new BackupWorld(1, 4, undefined, { nodes: 1 });
  for (const letter of 'ab') world.ask(['APPEND', 'large', letter.repeat(1 << 20)]);
  await world.json('backup create backups');
  await world.json(`${RESTORE} --into copy:`);
  expect(world.ask(['DIGEST', 'copy:large'])).toEqual(world.ask(['DIGEST', 'large']));
  expect(world.number('STRLEN', 'copy:large')).toBe(2 << 20);
});

test('H8 an encrypted backup reveals no key names, and needs its encryption key for everything but the CRCs', async () => {
  const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-keys-'));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  const [right, wrong, short] = ['r'.repeat(32), 'w'.repeat(32), 'short'].map((secret) => {
    writeFileSync(path.join(directory, secret), `${secret}\n`);
    return `--key-file ${path.join(directory, secret)}`;
  });
  const { source, store, copy, keys } = await backedUp(50, 10, 1, 1);
  expect((await copy.quorate(`${RESTORE} ${right}`)).err).toContain('is not encrypted');
  expect((await source.quorate(`backup create backups ${short}`)).err).toContain('at least 16 characters');
  source.beforeCall = (method) => void (method === 'backupCut' && source.fill('key:', 5, 20));
  expect(await source.json(`backup create backups --keep 1 ${right}`)).toMatchObject({ encrypted: true });
  expect(store.find('.log')).not.toBe('');
  expect(Buffer.concat([...store.files.values()]).toString()).not.toMatch(/key:\d|rebalance/);
  expect(await copy.json('backup verify backups')).toMatchObject({ good: true, keysRead: false });
  expect((await copy.quorate(RESTORE)).err).toMatch(/is encrypted.*\n.*--key-file/);
  expect((await copy.quorate(`${RESTORE} ${wrong}`)).err).toContain('wrong key for');
  await copy.json(`${RESTORE} ${right}`);
  expect(copy.contents(keys)).toBe(source.contents(keys));
});

test('a key file works however an editor has saved it', async () => {
  const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-keys-'));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  const flagFor = (text: string | Buffer): string => {
    writeFileSync(path.join(directory, 'key'), text);
    return `--key-file ${path.join(directory, 'key')}`;
  };
  const key = 'k'.repeat(32);
  const world = new BackupWorld(1, 1, undefined, { nodes: 1 });
  await world.json(`backup create backups ${flagFor(`\ufeff${key}\r\n\r\n`)}`);
  for (const text of [key, `\n${key} \n`])
    expect(await world.json(`backup verify backups ${flagFor(text)}`)).toMatchObject({ keysRead: true });
  const wide = flagFor(Buffer.from(`\ufeff${key}`, 'utf16le'));
  expect((await world.quorate(`backup verify backups ${wide}`)).err).toContain('UTF-');
  expect((await world.quorate(`backup create backups ${flagFor('\n'.repeat(32))}`)).code).toBe(2);
});

test('backups and restores require permissions', async () => {
  const { source } = await backedUp(5, 10, 1, 1);
  source.ask(['ACL', 'SETUSER', 'default', '-quorate|backup', '-quorate|restore']);
  expect((await source.quorate('backup create backups')).err).toContain(
    "doesn't have the +quorate|backup permission",
  );
  expect((await source.quorate(`${RESTORE} --into a:`)).err).toContain(
    "doesn't have the +quorate|restore permission",
  );
});

test('a backup is rejected while an import or a follower is still filling the cluster', async () => {
  const world = new BackupWorld(1, 5, undefined, { nodes: 1 });
  const { client } = world.network.control(world.loop.owner());
  const setting = { action: 'set', name: 'readOnly', value: 'an import runs [writer 7]' } as const;
  client.call(world.cluster.machines[0]?.settings.grpc ?? '', 'config', setting, 5_000, () => undefined);
  world.run(1_000);
  expect((await world.quorate('backup create backups')).err).toContain(
    "doesn't have all of its keys yet: an import runs",
  );
  await world.json('config set readOnly.copiedUpTo 1700000000000');
  expect((await world.quorate('backup create backups')).code).toBe(0);
});
