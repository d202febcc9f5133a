/**
 * Every reply matches Redis byte for byte, except for the descriptions in HELP replies. Replays the recordings in
 * test/data/resp against in-memory state machines.
 */
import { describe, expect, it } from 'vitest';
import { withoutHelpDescriptions } from '../../../../support/clients/help-replies.js';
import { loadRecordings } from './recordings.js';
import { RespHarness } from './resp-harness.js';
import { KvGateway } from './kv-gateway.js';

describe.each([1, 16])('with %i shards', (shardCount) => {
  for (const recording of loadRecordings()) {
    it(recording.name, () => {
      const harness = new RespHarness({}, new KvGateway(shardCount));
      const stream = harness.connect();
      for (const exchange of recording.exchanges) {
        const reply = withoutHelpDescriptions(harness.ask(stream, exchange.request));
        expect([exchange.line, reply]).toEqual([
          exchange.line,
          exchange.reply.replace('{id}', String(harness.clientId(stream))),
        ]);
        expect(stream.ended).toBe(exchange.closes);
      }
    });
  }
});
