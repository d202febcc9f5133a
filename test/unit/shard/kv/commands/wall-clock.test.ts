/** Absolute times in commands while the shard's time is ahead of the wall clock. The entry records the offset. */
import { expect, test } from 'vitest';
import { ByteWriter, withWallOffset, NO_WALL_OFFSET } from '../../../../../src/foundation/base/index.js';
import { encodeImportKey } from '../../../../../src/shard/kv/index.js';
import { evalCommand, scriptRunner } from '../../../../support/script-engine.js';
import { call, cmd, encodeEntry, KvDriver, type Shown } from '../kv-driver.js';

const WALL_MS = 1_700_000_000_000;
const AHEAD_MS = 86_400_000;
const AT_MS = WALL_MS + 5000;
/** The DUMP payload for the number 12. */
const PAYLOAD = Buffer.from('00c00c0a003c2af8515c04bcd5', 'hex');

function shard(): KvDriver {
  const d = new KvDriver({ scripts: scriptRunner }, WALL_MS + AHEAD_MS);
  d.run(cmd.set('k', 'old'));
  return d;
}

function applyAhead(d: KvDriver, ...commands: Uint8Array[]): Shown[] {
  return d.applyEntry(
    withWallOffset(encodeEntry(d.nowMs, commands), { ...NO_WALL_OFFSET, aheadMs: AHEAD_MS }),
  );
}

test.each(
  Object.entries({
    SET: cmd.set('k', 'v', { pxAt: AT_MS }),
    PEXPIREAT: cmd.expire('k', { pxAt: AT_MS }),
    EXPIREAT: call('expireat', 'k', AT_MS / 1000),
    GETEX: cmd.getEx('k', { pxAt: AT_MS }),
    RESTORE: call('restore', 'k', AT_MS, PAYLOAD, 'absttl', 'replace'),
    'compare-and-set': cmd.cas('k', 1, 'v', { pxAt: AT_MS }),
    'a session': cmd.inSession(cmd.set('k', 'v', { pxAt: AT_MS }), {
      sequence: 3,
      grantedMs: WALL_MS + AHEAD_MS,
    }),
    'a transaction': cmd.transaction([cmd.get('k'), cmd.set('k', 'v', { pxAt: AT_MS })], [['k', 1]]),
    'a script': evalCommand(`redis.call('PEXPIREAT', 'k', '${AT_MS}')`),
  }),
)('an absolute expiry uses the wall clock in %s', (_name, command) => {
  const d = shard();
  applyAhead(d, command);
  expect(d.read(cmd.ttl('k'))).toBe(5000n);
});

test('an expiry in the past deletes the key, and a relative one is not shifted', () => {
  const d = shard();
  applyAhead(d, cmd.set('k', 'v', { pxAt: WALL_MS }), cmd.set('r', 'v', { px: 100 }));
  expect(d.apply(cmd.ttl('k'), cmd.ttl('r'))).toEqual([-2n, 100n]);
});

test('a script gets the wall clock from TIME, but only in an entry that has it', () => {
  const d = shard();
  const time = evalCommand("return tonumber(redis.call('TIME')[1])");
  expect(applyAhead(d, time)).toEqual([`=:${WALL_MS / 1000}\r\n`]);
  expect(d.run(time)).toBe(`=:${d.nowMs / 1000}\r\n`);
});

test.each([
  ['a key', cmd.set('k', 'v', { px: 5000 }), cmd.ttl('k'), 5000n],
  [
    'a field',
    call('hsetex', 'k', 'px', 5000, 'fields', 1, 'f', 'v'),
    call('hpttl', 'k', 'fields', 1, 'f'),
    [5000n],
  ],
])(
  '%s keeps its time if the estimated time is corrected while its image is on its way',
  (_name, write, ttl, left) => {
    const [source, target] = [new KvDriver({}, WALL_MS), new KvDriver({}, WALL_MS)];
    const estimated = { ...NO_WALL_OFFSET, isEstimated: true };
    const [, image] = source.applyEntry(
      withWallOffset(encodeEntry(WALL_MS, [write, call('export-key', 'k', 1000)]), estimated),
    );
    const w = new ByteWriter();
    encodeImportKey(w, 0, Buffer.from('k'), Buffer.from(String(image).slice(1), 'latin1'));
    target.applyEntry(withWallOffset(encodeEntry(WALL_MS, [w.view()]), { ...NO_WALL_OFFSET, lagMs: 60_000 }));
    expect(target.read(ttl)).toEqual(left);
  },
);
