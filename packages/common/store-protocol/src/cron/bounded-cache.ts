/** Memoizes a function of a string. When the cache is full, the entry that was added first is evicted. */
export function boundedCache<Value extends object | null>(
  entriesMax: number,
  compute: (key: string) => Value,
): (key: string) => Value {
  const entries = new Map<string, Value>();
  return (key) => {
    const cached = entries.get(key);
    if (cached !== undefined) return cached;
    const value = compute(key);
    if (entries.size >= entriesMax) entries.delete(entries.keys().next().value as string);
    entries.set(key, value);
    return value;
  };
}
