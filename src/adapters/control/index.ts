/**
 * What the CLI needs to call a node. This is a separate entry because loading all of the adapters takes longer than
 * most commands do.
 */
export { authorizationOf } from '../grpc/channels.js';
export { createGrpcControlClient } from '../grpc/control-client.js';
export { createChannelCredentials, loadClientCertificates, readEncryptedPage } from '../tls/client-tls.js';
