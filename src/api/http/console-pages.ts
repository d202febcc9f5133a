/** The files of the web console. They hold no data, so they need no login. */
import type { HttpListeners, HttpResponse } from '../../ports/index.js';

/** The page may load its own files and call its own node. No text can become markup or script. */
const POLICY =
  "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; " +
  "form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'";

const FILES: ReadonlyMap<string, { readonly name: string; readonly contentType: string }> = new Map([
  ['/', { name: 'index.html', contentType: 'text/html; charset=utf-8' }],
  ['/console.js', { name: 'console.js', contentType: 'text/javascript; charset=utf-8' }],
  ['/console.css', { name: 'console.css', contentType: 'text/css; charset=utf-8' }],
  ['/icon.svg', { name: 'icon.svg', contentType: 'image/svg+xml' }],
]);

const NOT_BUILT: HttpResponse = {
  status: 404,
  contentType: 'text/plain',
  body: 'this installation has no dist/console: run `npm run build`\n',
};

export class ConsolePages {
  private readonly read = new Map<string, Promise<Uint8Array | null>>();

  constructor(private readonly files: Pick<HttpListeners, 'readConsoleFile'>) {}

  /** Resolves to null if the path is not one of the console's. */
  async page(path: string): Promise<HttpResponse | null> {
    const file = FILES.get(path);
    if (file === undefined) return null;
    const reading =
      this.read.get(path) ?? new Promise((resolve) => this.files.readConsoleFile(file.name, resolve));
    this.read.set(path, reading);
    const body = await reading;
    if (body === null) {
      this.read.delete(path);
      return NOT_BUILT;
    }
    const headers = { 'content-security-policy': POLICY, 'cross-origin-opener-policy': 'same-origin' };
    return { status: 200, contentType: file.contentType, body, headers };
  }
}
