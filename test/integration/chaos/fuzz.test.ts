/**
 * Runs one fuzzer round on each port, and injects a fault for each of its checks. The tests share one cluster, which
 * the last test stops.
 */
import { afterAll, beforeAll, expect, it } from 'vitest';

import { LIMITS, MIB } from '../../fuzz/checks.js';
import { FuzzedCluster } from '../../fuzz/cluster.js';
import { Fuzzer, inputsOf } from '../../fuzz/fuzzer.js';
import { recordGrpc } from '../../fuzz/grpc-inputs.js';
import { recordHttp } from '../../fuzz/http-inputs.js';
import type { InputSource } from '../../fuzz/input.js';
import { connectAs, PASSWORD } from '../../fuzz/logins.js';
import { recordPeer } from '../../fuzz/peer-inputs.js';
import { recordResp } from '../../fuzz/resp-inputs.js';
import { fillerOf } from '../../support/filler.js';

/** A short timeout, for tests that wait for something that never happens. */
const SHORT_TIMEOUT = { ...LIMITS, timeoutMs: 200 };

const cluster = new FuzzedCluster();
let sources: Record<'resp' | 'grpc' | 'http' | 'peer', InputSource>;
let fuzzer: Fuzzer;

beforeAll(async () => {
  await cluster.start();
  sources = {
    resp: await recordResp(cluster),
    grpc: await recordGrpc(cluster),
    http: await recordHttp(cluster),
    peer: await recordPeer(cluster),
  };
  fuzzer = await Fuzzer.begin(cluster);
});
afterAll(async () => {
  await cluster.close();
  fuzzer?.close();
});

function sending(text: string): InputSource {
  return {
    recorded: '',
    draw: () => ({ port: cluster.target.ports.resp, bytes: Buffer.from(text), isWhole: true }),
  };
}

it('a seed gives the same inputs again, and another seed gives others', () => {
  for (const source of Object.values(sources)) {
    const bytesOf = (seed: number): Buffer => Buffer.concat(inputsOf(source, seed).map(({ bytes }) => bytes));
    expect([bytesOf(1).equals(bytesOf(1)), bytesOf(1).equals(bytesOf(2))]).toEqual([true, false]);
  }
});

it('inputs for RESP and HTTP do no harm, and leave nothing behind', async () => {
  await fuzzer.playRound(sources.resp, 1);
  let replies = '';
  const hasReply = (received: Buffer): boolean => (replies += received.toString('latin1')) === '';
  await fuzzer.playRound({ ...sources.http, draw: (prng) => ({ ...sources.http.draw(prng), hasReply }) }, 1);
  // Some inputs get past the API's login and schemas, and some don't.
  expect(replies).toMatch(
    /200 OK\r\n(.+\r\n)*quorate-correlation-id(.+\r\n)*content-type: application\/json/,
  );
  expect(replies).toContain('"code":"INVALID_ARGUMENT"');
  await fuzzer.checkGrowth();
});

it('finds memory and sockets that a node keeps', async () => {
  const open = () => connectAs('unrestricted', cluster.target.resp);
  const holder = await open();
  await holder.call('MULTI');
  for (let i = 0; i < 16; i++) await holder.call('SET', 'a', fillerOf(MIB));
  await expect(fuzzer.checkGrowth({ ...LIMITS, bufferGrowthBytesMax: 12 * MIB })).rejects.toThrow(
    /^growth: .* has grown by/,
  );
  const others = await Promise.all(Array.from({ length: 30 }, open));
  await expect(fuzzer.checkGrowth(SHORT_TIMEOUT)).rejects.toThrow(/^growth: .* more sockets/);
  for (const client of [holder, ...others]) client.close();
});

// Growth isn't checked from here on, because the sockets of broken HTTP/2 connections stay open for almost a minute.
it('inputs for gRPC and for the port between nodes do no harm, and get past the handshake', async () => {
  await fuzzer.playRound(sources.grpc, 1);
  await fuzzer.playRound(sources.peer, 1);
  expect(cluster.target.log()).toContain('dropped a malformed forward frame');
});

it('finds an effect on another connection', async () => {
  const harmful = sending(`AUTH unrestricted ${PASSWORD}\r\nINCR bystander{a}\r\nQUIT\r\n`);
  await expect(fuzzer.playRound(harmful, 1)).rejects.toThrow(/^effect on another connection/);
});

it('detects a node that hangs, and a node that has exited', async () => {
  cluster.target.running?.process.kill('SIGSTOP');
  await expect(fuzzer.playRound(sources.http, 1, SHORT_TIMEOUT)).rejects.toThrow(/^hang/);
  await cluster.target.kill();
  await expect(fuzzer.playRound(sources.http, 1)).rejects.toThrow(/^crash/);
});
