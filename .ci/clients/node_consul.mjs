// Drives an agent through the `consul` package, a module at a time. The first thing that is not as with Consul ends it.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import Consul from 'consul';

const [host, ...wanted] = process.argv.slice(2);
const api = new Consul({ host });

async function until(what, found) {
  for (let tries = 0; tries < 200; tries++) {
    const value = await found();
    if (value) {
      return value;
    }
    await sleep(50);
  }
  assert.fail(`no ${what} within 10 s`);
}

// A body of `false` comes out of this package as undefined.
const modules = {
  async status() {
    assert.equal(await api.status.leader(), `${host}:8300`);
    assert.deepEqual(await api.status.peers(), [`${host}:8300`]);
  },

  async agent() {
    assert.equal((await api.agent.self()).Config.NodeName, 'one');
    assert.deepEqual(
      (await api.agent.members()).map((member) => member.Name),
      ['one'],
    );
    await api.agent.service.register({
      name: 'web',
      id: 'web-1',
      port: 8080,
      tags: ['v1'],
      check: { ttl: '30s', status: 'passing' },
    });
    assert.equal((await api.agent.service.list())['web-1'].Port, 8080);
    await api.agent.check.register({ name: 'free', ttl: '1h' });
    await api.agent.check.warn({ id: 'free', note: 'so so' });
    assert.equal((await api.agent.check.list()).free.Status, 'warning');
    await api.agent.check.fail('free');
    await api.agent.check.pass('free');
    assert.equal((await api.agent.check.list()).free.Status, 'passing');
    await api.agent.check.deregister('free');
    await api.agent.service.maintenance({ id: 'web-1', enable: true, reason: 'a pause' });
    assert.equal((await api.agent.check.list())['_service_maintenance:web-1'].Notes, 'a pause');
    await api.agent.service.maintenance({ id: 'web-1', enable: false });
    await api.agent.maintenance({ enable: true });
    await api.agent.maintenance({ enable: false });
    await api.agent.join(host);
  },

  async catalog() {
    assert.deepEqual(await api.catalog.datacenters(), ['dc1']);
    await api.catalog.register({
      node: 'far',
      address: '10.0.0.7',
      service: { id: 'db-1', service: 'db', tags: ['main'], port: 5432 },
    });
    assert.ok((await api.catalog.node.list()).some((node) => node.Node === 'far'));
    assert.equal((await api.catalog.node.services('far')).Services['db-1'].Port, 5432);
    assert.deepEqual((await api.catalog.service.list()).db, ['main']);
    assert.equal((await api.catalog.service.nodes({ service: 'db', tag: 'main' }))[0].ServicePort, 5432);
  },

  async health() {
    const web = () => api.health.service({ service: 'web', passing: true });
    await until('passing web', async () => (await web()).length === 1);
    assert.equal((await api.health.node('one')).length, 2);
    assert.equal((await api.health.checks('web'))[0].CheckID, 'service:web-1');
    assert.ok((await api.health.state('passing')).length >= 2);
    await api.catalog.deregister('far');
  },

  async kv() {
    assert.equal(await api.kv.set('a/1', 'one'), true);
    const row = await api.kv.get('a/1');
    assert.equal(row.Value, 'one');
    assert.equal(await api.kv.set({ key: 'a/1', value: 'two', cas: row.ModifyIndex, flags: 7 }), true);
    assert.ok(!(await api.kv.set({ key: 'a/1', value: 'three', cas: row.ModifyIndex })));
    assert.deepEqual(await api.kv.keys('a/'), ['a/1']);
    assert.equal((await api.kv.get({ key: 'a/', recurse: true })).length, 1);
    assert.deepEqual(await api.kv.get({ key: 'a/1', raw: true }), Buffer.from('two'));
    assert.equal(await api.kv.get('none'), undefined);
    assert.equal(await api.kv.del({ key: 'a/', recurse: true }), true);
  },

  async watch() {
    const watch = api.watch({ method: api.kv.get, options: { key: 'watched' } });
    const changed = (async () => {
      for (;;) {
        const [row] = await once(watch, 'change');
        if (row && row.Value === 'new') {
          return;
        }
      }
    })();
    await sleep(200);
    await api.kv.set('watched', 'new');
    await changed;
    watch.end();
  },

  async session() {
    const first = await api.session.create({ name: 'first', ttl: '30s', lockdelay: '0s' });
    const second = await api.session.create({ behavior: 'delete', lockdelay: '0s' });
    assert.equal((await api.session.get(first.ID)).Name, 'first');
    assert.equal((await api.session.list()).length, 2);
    assert.equal((await api.session.node('one')).length, 2);
    assert.equal((await api.session.renew(first.ID))[0].ID, first.ID);
    assert.equal(await api.kv.set({ key: 'lock', value: 'mine', acquire: first.ID }), true);
    assert.ok(!(await api.kv.set({ key: 'lock', value: 'yours', acquire: second.ID })));
    assert.equal(await api.kv.set({ key: 'lock', value: '', release: first.ID }), true);
    assert.equal(await api.kv.set({ key: 'lock', value: 'yours', acquire: second.ID }), true);
    await api.session.destroy(second.ID);
    assert.equal(await api.kv.get('lock'), undefined);
    await api.session.destroy(first.ID);
  },

  async transaction() {
    const value = Buffer.from('v').toString('base64');
    const done = await api.transaction.create([
      { KV: { Verb: 'set', Key: 't/1', Value: value } },
      { KV: { Verb: 'get', Key: 't/1' } },
    ]);
    assert.equal(done.Results[1].KV.Value, value);
    await assert.rejects(api.transaction.create([{ KV: { Verb: 'check-not-exists', Key: 't/1' } }]), {
      statusCode: 409,
    });
    await api.transaction.create([{ KV: { Verb: 'delete', Key: 't/1' } }]);
  },

  async event() {
    const fired = await api.event.fire('deploy', 'seven');
    assert.equal(fired.Name, 'deploy');
    const seen = await until('event', async () => (await api.event.list('deploy'))[0]);
    assert.equal(seen.Payload, 'seven');
  },

  async query() {
    const made = await api.query.create({ name: 'fast', service: { service: 'web', onlypassing: true } });
    assert.equal((await api.query.list())[0].Name, 'fast');
    assert.equal((await api.query.get(made.ID)).Service.OnlyPassing, true);
    assert.equal((await api.query.execute('fast')).Nodes[0].Service.ID, 'web-1');
    // This package looks for a list where Consul answers an object, and shows nothing of it.
    await api.query.explain('fast');
    await api.query.update({ query: made.ID, name: 'faster', service: { service: 'web' } });
    await api.query.destroy(made.ID);
    assert.deepEqual(await api.query.list(), []);
  },

  // All that this package knows of access control, and a client with a wrong token.
  async acl() {
    assert.equal((await api.acl.replication()).Enabled, false);
    await assert.rejects(api.acl.bootstrap(), /no longer allowed/);
    const stranger = new Consul({ host, defaults: { token: 'nobody' } });
    await assert.rejects(stranger.kv.set('a', 'b'), /ACL not found/);
  },
};

for (const name of wanted.length ? wanted : Object.keys(modules)) {
  await modules[name]();
  console.log(`   ${name}`);
}
