/** Goal: server commands reply to any arguments, and the connection stays usable. */
import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import { multibulk, RespHarness } from '../unit/server/api/resp/resp-harness.js';
import { seedsToPlay } from '../support/runner/run-length.js';

const commands = `
  CLIENT COMMAND CONFIG INFO LATENCY MEMORY MODULE SLOWLOG WAIT WAITAOF TIME ROLE LASTSAVE BGSAVE BGREWRITEAOF LOLWUT
`;
const subcommands = `
  ID GETNAME SETNAME SETINFO INFO LIST KILL UNBLOCK NO-EVICT NO-ORDER NO-TOUCH TRACKINGINFO GETREDIR CACHING COUNT DOCS GETKEYS
  GETKEYSANDFLAGS GET SET RESETSTAT REWRITE DOCTOR GRAPH HISTOGRAM HISTORY LATEST RESET STATS PURGE USAGE LEN HELP
`;
const others = `
  TYPE normal pubsub ID ADDR LADDR USER default SKIPME yes MAXAGE LIB-NAME FILTERBY ACLCAT string MODULE PATTERN g* timeout hz
  maxclients slowlog-max-len slowlog-log-slower-than latency-monitor-threshold maxmemory eval set bitop object encoding mget
  command fast-command everything keyspace raft ON off
`;
const wordOf = (text: string): fc.Arbitrary<string> => fc.constantFrom(...text.trim().split(/\s+/));
const argument = fc.oneof(
  { weight: 4, arbitrary: wordOf(others) },
  wordOf(subcommands),
  fc.constantFrom('', '0', '1', '-1', '5', '99999999999999999999', '1.5', '\r\n', ' ', '*', '[', '\xff'),
);
const line = fc.tuple(wordOf(commands), wordOf(subcommands), fc.array(argument, { maxLength: 5 }));

it('server commands return one reply for any arguments', async () => {
  await fc.assert(
    fc.property(fc.array(line, { minLength: 1, maxLength: 10 }), fc.constantFrom(2, 3), (lines, version) => {
      const harness = new RespHarness();
      const client = harness.connect();
      harness.ask(client, `HELLO ${version}\r\n`);
      for (const [command, subcommand, words] of lines) {
        const before = client.text.length;
        harness.ask(client, multibulk(command, subcommand, ...words));
        // Changes to cluster settings get their reply asynchronously.
        for (const { done } of harness.node.changes.splice(0)) done('');
        harness.settle();
        if (client.ended) return; // it disconnected itself
        expect(client.text.length).toBeGreaterThan(before);
        expect(harness.ask(client, 'PING\r\n')).toBe('+PONG\r\n');
      }
    }),
    { numRuns: seedsToPlay(500) },
  );
});
