// Browsers have this function, but Node.js 20 does not.
Map.groupBy ??= (all, keyOf) =>
  new Map([...new Set(all.map(keyOf))].map((key) => [key, all.filter((x) => keyOf(x) === key)]));
