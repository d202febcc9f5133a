/**
 * Bytes of scripts, pinned as in golden.test.ts: what this program writes must be what is in
 * test/golden/kv-scripts-v1.json, and what is there must give the same results and state for ever. The replies to many more
 * scripts are in test/data/resp/scripts.txt.
 */
import { ByteWriter } from '../../../src/base/index.js';
import { encodeStoreScript, putValue } from '../../../src/kv/index.js';
import { evalCommand, scriptOf, scriptRunner } from '../../support/script-engine.js';
import { holdEntries } from './golden-entries.js';
import { cmd, encodeEntry } from './kv-driver.js';
import { encoded } from './rules/rule-driver.js';

const NOW_MS = 1_700_000_000_000;

function script(text: string, keys: string[] = [], args: string[] = [], isRead = false): Uint8Array {
  return evalCommand(text, keys, args, { isRead });
}

/** The script of a user with these rules. */
function restricted(command: Uint8Array, rules: string): Uint8Array {
  const w = new ByteWriter();
  w.bytes(command);
  putValue(w, Buffer.from(rules));
  return w.take();
}

const LIMITER = `
local count = redis.call('INCR', KEYS[1])
if count == 1 then redis.call('PEXPIRE', KEYS[1], ARGV[1]) end
return {count, redis.call('PTTL', KEYS[1])}`;

const byDigest = (): Uint8Array => evalCommand(LIMITER, ['limit'], ['5000'], { withText: false });

function makeEntries(): Uint8Array[] {
  return [
    encodeEntry(NOW_MS, [
      script(LIMITER, ['limit'], ['5000']),
      script("redis.call('SET', KEYS[1], 'gone') error('failed')", ['limit']),
      script("return redis.call('GET', KEYS[1])", ['limit'], [], true),
      script("redis.call('SET', KEYS[1], 1)", ['limit'], [], true),
      script("return {redis.call('TIME'), math.random(1000), tostring({}), {double = 0.5}, false}"),
    ]),
    encodeEntry(NOW_MS + 1000, [
      script(LIMITER, ['limit'], ['5000']),
      script("redis.call('SELECT', 3) return redis.call('SET', KEYS[1], cjson.encode({a = 1, b = {2}}))", [
        'json',
      ]),
      script("return string.rep('x', 2^40)"),
      cmd.inSession(script(LIMITER, ['other'], ['1']), { sequence: 1, grantedMs: NOW_MS }),
    ]),
    encodeEntry(NOW_MS + 2000, [
      script("redis.call('PUBLISH', 'c', 'm') return redis.call('SPUBLISH', KEYS[1], ARGV[1])", ['s'], ['n']),
    ]),
    encodeEntry(NOW_MS + 2000, [
      byDigest(),
      encoded((w) => encodeStoreScript(w, scriptOf(LIMITER), true)),
      byDigest(),
      // Its steps beyond the free ones become work debt, so the state hash pins what instructions cost.
      script('local t = {} for i = 1, 20000 do t[i % 100 .. ""] = i end return #t'),
    ]),
  ];
}

holdEntries('kv-scripts-v1.json', makeEntries, { initialClusterVersion: 6, scripts: scriptRunner });

const RULES = ['+@all ~l*', '+@all %R~l*', '+@all -pttl ~*', '+@write ~limit\n+@read %R~*'];
const makeRestricted = (): Uint8Array[] => [
  encodeEntry(
    NOW_MS,
    RULES.map((rules) => restricted(script(LIMITER, ['limit'], ['5000']), rules)),
  ),
];
holdEntries(
  'kv-script-rights-v1.json',
  makeRestricted,
  { initialClusterVersion: 6, scripts: scriptRunner },
  'with rules: ',
);
