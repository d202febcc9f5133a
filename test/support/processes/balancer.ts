/** One address for clients, as a load balancer provides. It forwards each new connection to the current target. */
import { once } from 'node:events';
import net from 'node:net';

export class Balancer {
  private readonly clients = new Set<net.Socket>();
  private readonly server = net.createServer({ noDelay: true }, (client) => this.forward(client));

  private constructor(public targetPort: number) {}

  static async start(targetPort: number): Promise<Balancer> {
    const balancer = new Balancer(targetPort);
    await once(balancer.server.listen(0, '127.0.0.1'), 'listening');
    return balancer;
  }

  get port(): number {
    return (this.server.address() as net.AddressInfo).port;
  }

  disconnectClients(): void {
    for (const client of this.clients) client.destroySoon();
  }

  close(): void {
    this.server.close();
    this.disconnectClients();
  }

  private forward(client: net.Socket): void {
    const target = net.connect({ host: '127.0.0.1', port: this.targetPort, noDelay: true });
    this.clients.add(client);
    // `close` follows an error. Replies that the server has sent still reach the client.
    target.on('error', () => undefined).on('close', () => client.destroySoon());
    client.on('error', () => undefined);
    client.on('close', () => {
      this.clients.delete(client);
      target.destroy();
    });
    client.pipe(target).pipe(client);
  }
}
