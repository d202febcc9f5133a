/**
 * Gives a server's outgoing connections their own source address, so that the harness's proxies can identify the caller
 * (chaos/cluster/links.ts).
 */
import type net from 'node:net';

type Connect = (this: net.Socket, ...args: unknown[]) => net.Socket;

/** `sockets` is the prototype of all sockets in this process. */
export function callFrom(localAddress: string, sockets: { connect: unknown }): void {
  const connect = sockets.connect as Connect;
  sockets.connect = function (this: net.Socket, ...args: unknown[]) {
    // `net.connect` passes its arguments as an array that is already normalized.
    const first: unknown = Array.isArray(args[0]) ? (args[0] as unknown[])[0] : args[0];
    if (typeof first === 'object' && first !== null && 'port' in first)
      Object.assign(first, { localAddress });
    return connect.apply(this, args);
  };
}
