/** How the process's file descriptors are shared, and what happens to clients beyond the limit. */
import { EventEmitter } from 'node:events';
import { readFileSync } from 'node:fs';
import type { Socket } from 'node:net';
import { expect, it, vi } from 'vitest';

import { ClientSockets, type ClientProtocol } from '../../../../src/adapters/tcp/admission.js';
import { openFilesLimit, openFilesPlan } from '../../../../src/adapters/platform/resources.js';
import { MetricsRegistry } from '../../../../src/foundation/base/index.js';
import {
  connectionRoom,
  defaultMemoryMax,
  type ConnectionRoom,
  type NodeSettings,
} from '../../../../src/foundation/settings/index.js';

class FakeSocket extends EventEmitter {
  readonly did: string[] = [];
  write = (bytes: Uint8Array): boolean => this.did.push(String(bytes)) > 0;
  destroy = (): void => void this.did.push('destroy');
}

const WORDS = Uint8Array.of(1);

function createWorld(clientsMax: number, room?: () => ConnectionRoom) {
  const warn = vi.fn();
  const world = { nowMs: 0, warn };
  const logger = { debug: vi.fn(), info: vi.fn(), warn, error: vi.fn(), child: vi.fn() };
  const clock = { monoMs: () => world.nowMs, wallMs: () => 0 };
  const metrics = new MetricsRegistry();
  const clients = new ClientSockets({ clientsMax, room, openFilesMax: 100, metrics, logger, clock });
  const admit = (protocol: ClientProtocol, hasTls = false) => {
    const socket = new FakeSocket();
    return { socket, admitted: clients.admit(protocol, socket as unknown as Socket, WORDS, hasTls) };
  };
  return { world, admit };
}

it('a socket beyond the limit gets the reason and is closed immediately; closing one frees a slot', () => {
  const { admit } = createWorld(8);
  const first = admit('resp');
  for (let i = 0; i < 6; i++) expect(admit('resp').admitted).toBe(true);
  const rejected = admit('resp');
  expect([rejected.admitted, rejected.socket.did]).toEqual([false, ['1', 'destroy']]);
  first.socket.emit('close');
  expect(admit('resp').admitted).toBe(true);
});

it('a flood on one protocol leaves capacity for the other, and together they stay within the limit', () => {
  const { admit } = createWorld(16);
  const flood = Array.from({ length: 100 }, () => admit('resp'));
  expect(flood.filter(({ admitted }) => admitted)).toHaveLength(14);
  expect([admit('grpc'), admit('grpc'), admit('grpc')].map(({ admitted }) => admitted)).toEqual([
    true,
    true,
    false,
  ]);
});

it('a flood of Sentinel clients leaves capacity for the other Redis clients, and both for gRPC', () => {
  const { admit } = createWorld(16);
  const flood = (protocol: ClientProtocol): number =>
    Array.from({ length: 100 }, () => admit(protocol)).filter(({ admitted }) => admitted).length;
  expect([flood('sentinel'), flood('resp'), flood('grpc')]).toEqual([4, 10, 2]);
});

it.each([
  ['320 MiB', 320],
  ['512 MiB', 512],
  ['1 GiB', 1024],
  ['2 GiB', 2048],
])(
  'a node in %s accepts the documented number of Redis clients, and then still gRPC clients',
  (name, mib) => {
    const bytes = mib * 1024 * 1024;
    const settings = { storage: 'disk', memory: { max: defaultMemoryMax('disk', bytes) } } as NodeSettings;
    const count = (countsSockets: boolean, hasTls: boolean): string => {
      const { admit } = createWorld(Infinity, () => connectionRoom(settings, bytes, countsSockets));
      let admitted = 0;
      while (admitted < 10_000 && admit('resp', hasTls).admitted) admitted++;
      expect(admit('grpc', hasTls).admitted).toBe(true);
      return admitted.toLocaleString('en-US');
    };
    const row = `| ${name} | ${count(false, false)} | ${count(true, false)} | ${count(true, true)} |`;
    expect(readFileSync('docs/operations/sizing.md', 'utf8')).toContain(row);
  },
);

it('a connection that was rejected for lack of memory fits once another has closed', () => {
  const { admit, world } = createWorld(Infinity, () => ({ bytesMax: 1, countMax: Infinity }));
  const first = admit('resp');
  expect(admit('resp').admitted).toBe(false);
  expect(world.warn.mock.calls[0]?.[0]).toContain('memory limit');
  first.socket.emit('close');
  expect(admit('resp').admitted).toBe(true);
});

it('closed connections whose replies the kernel keeps take the room of Redis clients, but not of administrators', () => {
  const room = { bytesMax: Infinity, countMax: 16, closedCount: 1000 };
  const { admit } = createWorld(Infinity, () => room);
  expect([admit('resp').admitted, admit('grpc').admitted]).toEqual([false, true]);
  room.closedCount = 13;
  expect([admit('resp').admitted, admit('resp').admitted]).toEqual([true, false]);
});

it('rejections are logged once a minute', () => {
  const { world, admit } = createWorld(0);
  for (let i = 0; i < 100; i++) admit('resp');
  expect(world.warn).toHaveBeenCalledTimes(1);
  world.nowMs = 60_000;
  admit('resp');
  expect(world.warn).toHaveBeenCalledTimes(2);
});

it('some files are reserved for the log and for other nodes, whatever the limit is', () => {
  expect(openFilesPlan(1024)).toEqual({
    limit: 1024,
    clientsMax: 704,
    httpConnectionsMax: 80,
    storeFilesMax: 160,
  });
  expect(openFilesPlan(64).clientsMax).toBe(32);
  expect(openFilesPlan(Infinity)).toEqual({
    limit: Infinity,
    clientsMax: Infinity,
    httpConnectionsMax: 256,
    storeFilesMax: 1000,
  });
  expect(openFilesLimit()).toBeGreaterThan(0);
});
