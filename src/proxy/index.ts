/**
 * `quorate proxy`, which gives unchanged Redis clients resumable connections (docs/design/sessions.md#the-proxy). It does
 * all I/O through ports, so it also runs in the simulator.
 */
export { PROXY_DEFAULTS, type ProxyOptions } from './options.js';
export { RespProxy } from './proxy.js';
