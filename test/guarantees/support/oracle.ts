/**
 * What docs/guide/GUARANTEES.md promises about the keys that a client has written. The oracle knows only acknowledged writes
 * and the time. Where the promises leave an outcome open, it allows each one, and continues with the one that occurred.
 */

/** How far the cluster's clock may be from this machine's. */
const CLOCK_ERROR_MS = 250;

/** One write. No two writes have the same value. */
export interface Version {
  readonly value: string;
  readonly lease: number;
  /** Bounds of its expiry time, infinite without a TTL. */
  readonly expires: Interval;
  /** Shared by the versions of a key between which it certainly never ceased to exist. */
  readonly lifetime: symbol;
}

export interface Interval {
  readonly fromMs: number;
  readonly toMs: number;
}

export type Keys = ReadonlyMap<string, Version>;
/** The allowed outcomes for a key. Undefined means that it is absent. */
export type Expectation = (key: string) => readonly (Version | undefined)[];

export class Violation extends Error {}

export const since = (fromMs: number): Interval => ({ fromMs, toMs: Date.now() });

export class Oracle {
  readonly keys = new Map<string, Version>();
  readonly erasedValues = new Set<string>();
  readonly erasedKeys = new Set<string>();
  private readonly keyOfValue = new Map<string, string>();
  private readonly revokedLeases = new Set<number>();

  constructor(private readonly names: readonly string[]) {}

  put(key: string, value: string, when: Interval, { ttlMs = Infinity, lease = 0 }): void {
    const old = this.keys.get(key);
    const lifetime = old !== undefined && isAlive(old, when) ? old.lifetime : Symbol();
    const expires = { fromMs: when.fromMs + ttlMs, toMs: when.toMs + ttlMs };
    this.keys.set(key, { value, lease, expires, lifetime });
    this.keyOfValue.set(value, key);
  }

  revoke(lease: number): void {
    this.revokedLeases.add(lease);
    for (const [key, version] of this.keys) if (version.lease === lease) this.keys.delete(key);
  }

  erase(prefix: string): void {
    for (const [value, key] of this.keyOfValue) if (key.startsWith(prefix)) this.erasedValues.add(value);
    for (const key of this.names.filter((name) => name.startsWith(prefix))) {
      this.keys.delete(key);
      this.erasedKeys.add(key);
    }
  }

  /** A read shows one moment within `when`, and never an erased value. */
  read(keys: Keys, when: Interval): Expectation {
    return (key) => {
      const version = keys.get(key);
      return version !== undefined && this.erasedValues.has(version.value) ? [undefined] : at(version, when);
    };
  }

  /** A restore returns a prefix to the past, brings back nothing erased, expired or revoked, and deletes no renewed key. */
  restore(past: Keys, prefix: string, when: Interval): Expectation {
    return (key) => {
      const old = past.get(key);
      const current = this.keys.get(key);
      const unchanged = at(current, when);
      if (!key.startsWith(prefix)) return unchanged;
      if (old === undefined) return this.erasedKeys.has(key) ? [undefined, ...unchanged] : [undefined];
      if (this.erasedValues.has(old.value)) return [undefined, ...unchanged];
      if (this.revokedLeases.has(old.lease))
        return current?.lifetime === old.lifetime && current.lease === 0
          ? at({ ...current, value: old.value }, when)
          : unchanged;
      const restored = { ...old, lifetime: Symbol() };
      if (isLasting(old, when)) return [restored];
      const renewed = at(current && { ...current, value: old.value }, when);
      const original = at(restored, when).filter((each) => each !== undefined);
      // A key that was moved to a lease must stay too, but nothing is promised about its value.
      if (current?.lifetime === old.lifetime && original.length === 0)
        return current.lease === 0 ? renewed : [...renewed, ...unchanged];
      return [...renewed, ...original, ...unchanged, undefined];
    };
  }

  /** A load deletes nothing, and leaves out keys that were erased, have expired or had a lease. */
  load(dump: Keys, when: Interval): Expectation {
    return (key) => {
      const old = dump.get(key);
      const unchanged = at(this.keys.get(key), when);
      if (old === undefined || old.lease !== 0 || this.erasedKeys.has(key)) return unchanged;
      const loaded = { ...old, lifetime: Symbol() };
      return isLasting(old, when) ? [loaded] : [...at(loaded, when), ...unchanged];
    };
  }

  /** Returns the allowed outcome that the entries show. @throws Violation if there is none */
  check(entries: readonly Observed[], expectation: Expectation): Keys {
    const found = new Map<string, Version>();
    for (const key of new Set([...this.names, ...entries.map((entry) => entry.key)])) {
      const entry = entries.find((each) => each.key === key);
      const allowed = expectation(key);
      const index = allowed.findIndex((version) => matches(entry, version));
      if (index < 0) {
        const actual = entry
          ? `${entry.text()} (lease ${String(entry.lease)}, expires ${entry.expiresMs})`
          : 'absent';
        throw new Violation(`${key} is ${actual}, but must be one of ${JSON.stringify(allowed)}`);
      }
      const version = allowed[index];
      if (version !== undefined) found.set(key, version);
    }
    return found;
  }

  /** Checks a linearizable read of the present. What it found absent must stay absent. */
  observe(entries: readonly Observed[], expectation: Expectation): void {
    const found = this.check(entries, expectation);
    this.keys.clear();
    for (const [key, version] of found) this.keys.set(key, version);
  }
}

interface Observed {
  readonly key: string;
  readonly lease: unknown;
  readonly expiresMs?: number | undefined;
  text(): string;
}

function matches(entry: Observed | undefined, version: Version | undefined): boolean {
  if (entry === undefined || version === undefined) return entry === version;
  const { expiresMs = Infinity } = entry;
  const { fromMs, toMs } = version.expires;
  const isPunctual = fromMs - CLOCK_ERROR_MS <= expiresMs && expiresMs <= toMs + CLOCK_ERROR_MS;
  return entry.text() === version.value && entry.lease === version.lease && isPunctual;
}

/** A key is present before its expiry time, and absent afterward. */
function at(version: Version | undefined, when: Interval): readonly (Version | undefined)[] {
  if (version === undefined || version.expires.toMs + CLOCK_ERROR_MS < when.fromMs) return [undefined];
  return isAlive(version, when) ? [version] : [version, undefined];
}

function isAlive(version: Version, when: Interval): boolean {
  return when.toMs + CLOCK_ERROR_MS < version.expires.fromMs;
}

/** A restore may treat a value that has less than a second left as expired. */
function isLasting(version: Version, when: Interval): boolean {
  return isAlive(version, { ...when, toMs: when.toMs + 1_000 });
}
