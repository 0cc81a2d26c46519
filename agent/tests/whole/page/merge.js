// A seeded property of the merges: what only one side has changed has that side's value, whatever the user chooses
// for the conflicts. Returns the first counterexamples.
(async () => {
  const { mergeSets, mergeText, mergeValues } = await import('/ui/merge.js');
  const CASES = 400;
  let seed = 1;
  const below = (limit) => {
    seed = (seed * 48271) % 2147483647;
    return seed % limit;
  };
  const pick = (items) => items[below(items.length)];

  // A document is a list of names with values. Values repeat, as they do in rules.
  const value = () => pick(['read', 'write', 'deny']);
  // A side adds or removes entries. Both at one place would be the same as a new name for one entry.
  const edited = (base, side) => {
    const adds = below(2);
    return [...base, null].flatMap((entry, index) => [
      ...(adds && !below(4) ? [[`${side}-${index}`, value()]] : []),
      ...(entry ? pick([[entry], [entry], [[entry[0], value()]], adds ? [entry] : []]) : []),
    ]);
  };

  const pairs = (text, pattern) => Array.from(text.matchAll(pattern), ([, name, content]) => [name, content]);
  const text = (write, read) => (versions, choose) => read(mergeText(versions.map(write), choose, ''));
  const json = (indentation) =>
    text(
      (entries) => JSON.stringify(Object.fromEntries(entries), null, indentation),
      (merged) => Object.entries(JSON.parse(merged)),
    );
  const FORMATS = {
    settings: text(
      (entries) => entries.map(([name, content]) => `${name}=${content}\r\n`).join(''),
      (merged) => pairs(merged, /^(.+)=(.+)\r?$/gm),
    ),
    rules: text(
      (entries) => entries.map(([name, content]) => `key "${name}" {\n  policy = "${content}"\n}\n`).join(''),
      (merged) => pairs(merged, /^key "(.+)" \{\n {2}policy = "(.+)"\n\}$/gm),
    ),
    json: json(2),
    'json in one line': json(0),
    permissions: (versions, choose) => {
      const rows = versions.map((entries) => entries.map(([path, action]) => ({ path, action })));
      return mergeValues(rows, choose, '').map(({ action, path }) => [path, action]);
    },
  };

  const failures = [];
  for (let round = 0; round < CASES; round++) {
    const base = Array.from({ length: below(7) }, (_, index) => [`name-${index}`, value()]);
    const versions = [base, edited(base, 'mine'), edited(base, 'theirs')];
    const [before, mine, theirs] = versions.map((entries) => new Map(entries));
    const names = [...new Set(versions.flat().map(([name]) => name))];

    for (const [format, merge] of Object.entries(FORMATS)) {
      for (const side of ['mine', 'theirs']) {
        const asked = [];
        const choose = (conflict) => {
          asked.push(JSON.stringify(conflict));
          return conflict.canJoin && !/name-/.test(asked.at(-1)) && !/^\s+policy/.test(conflict.mine[0])
            ? 'both'
            : side;
        };
        const merged = new Map(merge(versions, choose));
        for (const name of names) {
          const [old, left, right] = [before, mine, theirs].map((entries) => entries.get(name));
          const isDisputed = old !== left && old !== right && left !== right;
          const isRight = isDisputed ? asked.length > 0 : merged.get(name) === (old === left ? right : left);
          if (!isRight) {
            failures.push({ format, side, name, versions, merged: [...merged] });
          }
        }
      }
    }

    const members = mergeSets([before, mine, theirs].map((entries) => [...entries.keys()]));
    const expected = names.filter((name) => !before.has(name) || (mine.has(name) && theirs.has(name)));
    if (members.toSorted().join() !== expected.toSorted().join()) {
      failures.push({ format: 'set', versions, members });
    }
  }
  return failures.slice(0, 3).map((failure) => JSON.stringify(failure));
})();
