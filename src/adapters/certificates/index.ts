/** A separate `adapters` entry point that creates certificates. Only `quorate cert` loads it. */
export { issueCertificate, makeAuthority } from './issue.js';
