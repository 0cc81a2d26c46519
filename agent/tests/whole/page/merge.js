// A seeded property of the merges: what only one side has changed has that side's value, whatever the user chooses
// for the conflicts. Returns the first counterexamples.
(async () => {
  const { mergeNamed, mergeSets, mergeText, mergeValues } = await import('/ui/merge.js');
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

  // Pairs of edits that must cause a question, or else give the text after them.
  const rule = (name, policy = 'read') => `key "${name}" {\n  policy = "${policy}"\n}\n`;
  const many = Array.from({ length: 2000 }, (_, index) => rule(`p${index}`)).join('');
  const nested = (dev) => [`dev:\n  db:\n    ssl: ${dev}\n`, 'prod:\n  db:\n    ssl: on\n'];
  const EXAMPLES = [
    [many, many.replace(rule('p300'), rule('p300', 'write')), many.replace(rule('p300'), '')],
    [
      many,
      many.replace(rule('p100'), ''),
      many.replace(rule('p101'), rule('p101', 'deny')),
      many.replace(rule('p100') + rule('p101'), rule('p101', 'deny')),
    ],
    [rule('dev/'), rule('dev/', 'write'), rule('secrets/')],
    ['a=1\nb=1\nc=1', 'b=1\nc=1\na=2', 'b=1\nc=1'],
    ['admins:\n  - a\n  - b', 'admins:\n- a\n- b', 'admins:\n  - b'],
    ['a=1\nb=1', 'pool=5\na=1\nb=1', 'a=1\nb=1\npool=9'],
    ['[prod]\na=1\n[dev]\na=1', '[prod]\na=1', '[prod]\na=1\n[dev]\na=1\ndebug=1'],
    [nested('on').join(''), nested('off').join(''), nested('on').reverse().join(''), nested('off').reverse().join('')],
  ];
  for (const [base, one, other, expected] of EXAMPLES) {
    for (const sides of [
      [one, other],
      [other, one],
    ]) {
      let isAsked = false;
      const merged = mergeText([base, ...sides], () => (isAsked = 'mine'), '');
      if (expected ? isAsked || merged !== expected : !isAsked) {
        failures.push({
          format: 'example',
          sides: sides.map((side) => side.slice(0, 80)),
          merged: merged.slice(0, 80),
        });
      }
    }
  }
  const revoked = mergeNamed(
    [[['web', 'dc1']], [['web', 'dc1, dc2']], []],
    () => 'theirs',
    ([name]) => name,
  );
  if (revoked.length) {
    failures.push({ format: 'named', revoked });
  }
  return failures.slice(0, 3).map((failure) => JSON.stringify(failure));
})();
