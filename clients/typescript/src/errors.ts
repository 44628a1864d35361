// The errors of this library. A program can load both the ESM and the CommonJS build, so
// `instanceof` looks for a mark that both share.
import { inspect } from 'node:util';

const ERROR = Symbol.for('baton-client.BatonError');
const LOST = Symbol.for('baton-client.Lost');
const NOT_OWNER = Symbol.for('baton-client.NotOwner');

/** The base of all errors of this library. */
export class BatonError extends Error {
  override name = 'BatonError';
  /** The server's error code, or one of the library's codes, which the README lists. */
  readonly code: string;

  constructor(code: string, message?: string, options?: { cause?: unknown }) {
    super(message, options);
    this.code = code;
    mark(this, ERROR);
  }

  static override [Symbol.hasInstance](value: unknown): boolean {
    if (this === BatonError) return hasMark(value, ERROR);
    if (this === (Lost as unknown)) return hasMark(value, LOST);
    if (this === (NotOwner as unknown)) return hasMark(value, NOT_OWNER);
    return Function.prototype[Symbol.hasInstance].call(this, value);
  }
}

/** This process may no longer use the partition. */
export class Lost extends BatonError {
  override name = 'Lost';

  constructor(message?: string, options?: { cause?: unknown }) {
    super('LOST', message, options);
    mark(this, LOST);
  }
}

/**
 * The process is not serving the key, which corresponds to HTTP status 421. `Member.serve` rejects
 * with it. Throw it in `send` to make `Router.call` retry.
 */
export class NotOwner extends BatonError {
  override name = 'NotOwner';

  constructor(message = 'the process does not own the key', options?: { cause?: unknown }) {
    super('NOT_OWNER', message, options);
    mark(this, NOT_OWNER);
  }
}

/** A `BatonError` that is also a `TypeError`. @internal */
export function invalidSetting(message: string, cause?: unknown): BatonError {
  return adopt(new TypeError(message, cause === undefined ? {} : { cause }), 'INVALID_SETTING');
}

/** A commit is refused with the server's `code`. @internal */
export function rejectedOffset(
  place: { toString(): string },
  offset: number,
  code: string,
): BatonError {
  const text = `the offset ${offset} of ${place.toString()} was rejected: ${code}`;
  return adopt(new RangeError(text), code);
}

/** Makes a built-in error a `BatonError`. It keeps its class. @internal */
export function adopt(error: Error, code: string): BatonError {
  mark(error, ERROR);
  Object.assign(error, { code });
  // The mark satisfies `instanceof`, and BatonError has no private members or methods.
  // eslint-disable-next-line @typescript-eslint/no-unsafe-class-instance-assignment
  return error as BatonError;
}

/** Whatever was thrown, as one sentence. @internal */
export function describe(error: unknown): string {
  if (typeof error === 'string') return error;
  const { message, errors } = Object(error) as { message?: unknown; errors?: unknown };
  if (typeof message === 'string' && message !== '') return message;
  // A connection to a name with several addresses fails with one error for each.
  return Array.isArray(errors) ? errors.map(describe).join('; ') : inspect(error, { depth: 1 });
}

/** The `code` of whatever was thrown. @internal */
export function codeOf(error: unknown): unknown {
  return (Object(error) as { code?: unknown }).code;
}

/** @internal */
export function mark(object: object, symbol: symbol, value: unknown = true): void {
  Object.defineProperty(object, symbol, { value });
}

/** @internal */
export function hasMark(value: unknown, symbol: symbol): boolean {
  return typeof value === 'object' && value !== null && symbol in value;
}
