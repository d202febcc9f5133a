/**
 * What the CLI needs to call a node. This is a separate entry point, because loading all of the adapters would take
 * longer than running most commands.
 */
export { NameResolver } from '../dns/name-resolver.js';
export { authorizationOf } from '../grpc/channels.js';
export { createGrpcControlClient } from '../grpc/control-client.js';
export { createChannelCredentials, loadClientCertificates } from '../tls/client-tls.js';
