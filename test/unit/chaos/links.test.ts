/** The network in a chaos run: partitions between nodes, based on each connection's source and listener. */
import { once } from 'node:events';
import net from 'node:net';
import { beforeEach, expect, it } from 'vitest';

import { callerAddress, Links, PROXY_HOST } from '../../../chaos/cluster/links.js';
import { callFrom } from '../../../chaos/preload/own-address.js';
import { skipWithout } from '../../support/platforms/features.js';

let links: Links;
let node: net.Server;
let port: number;
/** The data that node 1 received. */
let heard: string[];
const callers: net.Socket[] = [];

beforeEach(async (context) => {
  skipWithout('loopback addresses other than 127.0.0.1', context);
  heard = [];
  links = new Links();
  node = net.createServer((socket) => {
    socket.on('error', () => undefined);
    socket.on('data', (bytes) => heard.push(...(bytes.toString().match(/<.*?>/g) ?? [])));
  });
  node.listen(0, '127.0.0.1');
  await once(node, 'listening');
  ({ port } = node.address() as net.AddressInfo);
  context.onTestFinished(closeAll);
  await links.add(port, 1);
});

async function closeAll(): Promise<void> {
  for (const caller of callers.splice(0)) caller.destroy();
  links.close();
  await new Promise((resolve) => node.close(resolve));
}

/** Connects from the node with this number, or from a client if `place` is 0. */
function call(place: number): net.Socket {
  const localAddress = place === 0 ? {} : { localAddress: callerAddress(place) };
  const caller = net.connect({ port, host: PROXY_HOST, ...localAddress });
  caller.on('error', () => undefined);
  callers.push(caller);
  return caller;
}

it('holds back traffic only from a partitioned node, and delivers it when the partition heals', async () => {
  const [two, three] = [call(2), call(3)];
  two.write('<two>');
  await expect.poll(() => heard).toEqual(['<two>']);
  links.cut(2, 1);
  links.cut(2, 1);
  two.write('<two again>');
  links.heal(2, 1);
  for (let i = 0; i < 20; i++) {
    three.write(`<three ${i}>`);
    await expect.poll(() => heard.at(-1)).toBe(`<three ${i}>`);
  }
  expect(heard).not.toContain('<two again>');
  links.heal(2, 1);
  await expect.poll(() => heard.at(-1)).toBe('<two again>');
});

it('also holds back the first bytes of a new connection, but never client traffic', async () => {
  links.cut(2, 1);
  call(2).write('<two>');
  call(0).write('<client>');
  await expect.poll(() => heard).toEqual(['<client>']);
  links.heal(2, 1);
  await expect.poll(() => heard).toEqual(['<client>', '<two>']);
});

it('servers call from their own address, however they connect', async () => {
  class Socket extends net.Socket {}
  callFrom(callerAddress(7), Socket.prototype);
  const seen: string[] = [];
  node.on('connection', ({ remoteAddress = '' }) => seen.push(remoteAddress));
  const open = (connect: (socket: net.Socket) => void): void => {
    const socket = new Socket();
    callers.push(socket);
    connect(socket);
  };
  open((socket) => socket.connect({ port, host: '127.0.0.1' }));
  open((socket) => socket.connect({ port, host: '127.0.0.1' }, () => undefined));
  await expect.poll(() => seen).toEqual([callerAddress(7), callerAddress(7)]);
});
