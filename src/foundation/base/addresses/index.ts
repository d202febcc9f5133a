/** Validates addresses. Settings, the command line and all other input use the same rule. */

/** HOST:PORT; an IPv6 host is in brackets. */
export const HOST_PORT = /^(\[[0-9a-fA-F:.]+\]|[^:[\]\s]+):\d{1,5}$/;

export function hasValidPort(address: string): boolean {
  return Number(address.slice(address.lastIndexOf(':') + 1)) <= 65535;
}

/** Whether the text is a valid address to connect to or listen on. Port 0 means any free port. */
export function isAddress(text: string): boolean {
  return HOST_PORT.test(text) && hasValidPort(text);
}
