/** Connections that a server makes come from an address of its own: so a proxy of the harness knows whose they are (links.ts). */
import type net from 'node:net';

type Connect = (this: net.Socket, ...args: unknown[]) => net.Socket;

/** `sockets`: the prototype of all of this process. */
export function callFrom(localAddress: string, sockets: { connect: unknown }): void {
  const connect = sockets.connect as Connect;
  sockets.connect = function (this: net.Socket, ...args: unknown[]) {
    // `net.connect` hands over its arguments in an array, already in order.
    const first: unknown = Array.isArray(args[0]) ? (args[0] as unknown[])[0] : args[0];
    if (typeof first === 'object' && first !== null && 'port' in first)
      Object.assign(first, { localAddress });
    return connect.apply(this, args);
  };
}
