/** A preload script that sends the process's DNS queries to the address in `TEST_DNS_SERVER` (dns-server.ts). */
import dns from 'node:dns';

dns.promises.Resolver = class extends dns.promises.Resolver {
  constructor(options) {
    super(options);
    this.setServers([process.env.TEST_DNS_SERVER]);
  }
};
