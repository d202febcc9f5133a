/**
 * The open connections of the HTTP listener, and which one is closed at the limit. Connections without a login go first. Otherwise
 * the user with the most connections loses one, so that no client can cut off the downloads and watches of another user.
 */
import type { Socket } from 'node:net';
import { formatAddress } from '../tcp/address.js';

/** Every connection starts without a login, so this share of them is spared. Otherwise new connections would close each other. */
const NEWCOMER_SHARE = 1 / 16;

interface Connection {
  readonly socket: Socket;
  /** Null without a login. */
  user: string | null;
  isBusy: boolean;
}

export class Connections {
  /**
   * By the address of the client, which is the same for a TCP connection and for the TLS inside it. The connection that was used
   * least recently comes first.
   */
  private readonly open = new Map<string, Connection>();

  constructor(private readonly max: number) {}

  add(socket: Socket): void {
    if (this.open.size >= this.max) this.closeOne();
    const client = clientOf(socket);
    this.open.get(client)?.socket.destroy();
    this.open.set(client, { socket, user: null, isBusy: false });
    socket.once('close', () => {
      if (this.open.get(client)?.socket === socket) this.open.delete(client);
    });
  }

  closeAll(): void {
    for (const { socket } of this.open.values()) socket.destroy();
  }

  onLogin(socket: Socket, user: string): void {
    const connection = this.open.get(clientOf(socket));
    if (connection !== undefined) connection.user = user;
  }

  beginRequest(socket: Socket): void {
    this.use(clientOf(socket), true);
  }

  endRequest(socket: Socket): void {
    this.use(clientOf(socket), false);
  }

  private use(client: string, isBusy: boolean): void {
    const connection = this.open.get(client);
    if (connection === undefined) return;
    connection.isBusy = isBusy;
    // Requests without a login don't count as use, or a flood of them would make a new connection the oldest.
    if (connection.user === null) return;
    this.open.delete(client);
    this.open.set(client, connection);
  }

  private closeOne(): void {
    const user = this.userToLose();
    const own = [...this.open].filter(([, connection]) => connection.user === user);
    const victim = (user === null ? undefined : own.find(([, { isBusy }]) => !isBusy)) ?? own[0];
    if (victim === undefined) return;
    this.open.delete(victim[0]);
    victim[1].socket.destroy();
  }

  private userToLose(): string | null {
    const counts = new Map<string | null, number>();
    for (const { user } of this.open.values()) counts.set(user, (counts.get(user) ?? 0) + 1);
    if ((counts.get(null) ?? 0) > this.max * NEWCOMER_SHARE) return null;
    const most = Math.max(...counts.values());
    return [...counts].find(([, count]) => count === most)?.[0] ?? null;
  }
}

function clientOf(socket: Socket): string {
  return formatAddress(socket.remoteAddress, socket.remotePort);
}
