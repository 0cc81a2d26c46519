//! The procedures, each as its section of the manual says. A step helps no agent in a way that the manual does not name.

use crate::ledger::Moment;
use crate::operator::{edit, eventually, read_config};
use crate::plan::Step;
use crate::site::{SPARE_HOSTS, Site, host};
use lictor_harness::cluster::{Agent, Result, until};
use lictor_harness::production::config_dir;
use rand::RngExt as _;
use rand::seq::SliceRandom as _;
use serde_json::json;
use std::fs;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;
use tokio::time::sleep;

const BACKUP: &str = "backup.snap";

impl Site<'_> {
    pub async fn perform(&mut self, step: Step) -> Result<()> {
        let options = self.options;
        match step {
            Step::Add => self.add_server().await,
            Step::Remove => self.remove().await,
            Step::RemoveLost => self.remove_lost().await,
            Step::ReplaceLost => self.replace_lost().await,
            Step::ReplaceThree => self.replace_three().await,
            Step::Restore => self.save_and_restore().await,
            Step::Rebuild => self.rebuild(&self.server_hosts()).await,
            Step::RebuildElsewhere => self.rebuild_elsewhere().await,
            Step::Recover => self.recover().await,
            Step::Upgrade => self.install(&options.tested).await,
            Step::RollBack => self.install(options.previous.as_ref().ok_or("there is no previous release")?).await,
            Step::Finish => self.operator.run(&self.clients[0], &["operator", "upgrade", "finish"]).await.map(|_| ()),
            Step::RotateKey => self.rotate_key().await,
            Step::RenewCertificates => self.renew_certificates().await,
            Step::ReplaceCa => self.replace_ca().await,
            Step::RestartAll => self.restart_all().await,
            Step::RebootZones => self.reboot_zones().await,
            Step::TakeDown => {
                let chosen = self.any_server();
                self.take_down(chosen).await
            }
            Step::BringBack => self.bring_back(),
            Step::RefusedLeave => self.refused_leave().await,
            Step::FullDisk => self.full_disk().await,
            Step::StartFullServer => self.start_full_server().await,
            Step::StartFullClient => self.start_full_client().await,
            Step::Deploy => self.deploy().await,
        }
    }

    /// docs/servers.md, "Remove a server".
    async fn remove(&mut self) -> Result<()> {
        let chosen = self.any_server();
        let mut server = self.servers.remove(chosen);
        self.operator.run(&server, &["leave"]).await?;
        let status = until("the end of a server that has left", async || server.ended()).await?;
        if status.success() { Ok(()) } else { Err(format!("{} has left with {status}", server.name).into()) }
    }

    /// docs/servers.md, "Remove a server": one that is lost and will not be replaced.
    async fn remove_lost(&mut self) -> Result<()> {
        let lost = self.lose_any().await?;
        let peers = eventually("the list of servers", async || self.operator.peers(&self.clients[0]).await).await?;
        // The leader may have removed it by now.
        if let Some(peer) = peers.iter().find(|peer| peer.name == lost.name) {
            self.operator.run(&self.clients[0], &["operator", "raft", "remove-peer", "-id", &peer.id]).await?;
        }
        self.retire(&[lost]).await
    }

    /// docs/servers.md, "Replace a lost server": on the same machine, or on a new one.
    async fn replace_lost(&mut self) -> Result<()> {
        // After a removal, the leader would keep the lost voter to reach the former size.
        self.declare_size().await?;
        let lost = self.lose_any().await?;
        if self.rng.random() {
            self.set_retry_join(host(&lost), &self.server_hosts())?;
            return self.start_server(host(&lost));
        }
        self.add_server().await?;
        self.retire(&[lost]).await
    }

    /// Loses one server, and waits until `troubles` says so.
    async fn lose_any(&mut self) -> Result<Agent> {
        let chosen = self.any_server();
        let lost = self.lose(chosen)?;
        eventually(&format!("troubles to name {}", lost.name), async || {
            let outcome = self.operator.attempt(Some(&self.clients[0]), &["troubles"]).await?;
            if outcome.text.contains(&lost.name) { Ok(()) } else { Err(outcome.text.into()) }
        })
        .await?;
        Ok(lost)
    }

    /// Once they have no vote, ends the troubles about machines that will not return.
    async fn retire(&self, gone: &[Agent]) -> Result<()> {
        let leader = &self.servers[self.voters().await?];
        for server in gone {
            // The command has no effect on a member that is still thought to be alive.
            eventually(&format!("{} to be listed as failed", server.name), async || {
                if self.operator.alive(leader).await?.contains(&server.name) {
                    Err("it is alive".into())
                } else {
                    Ok(())
                }
            })
            .await?;
            self.operator.run(leader, &["force-leave", &server.name]).await?;
        }
        Ok(())
    }

    /// docs/servers.md, "Failed servers": sets `min_quorum` to the number of servers, unless `bootstrap_expect`
    /// says the same.
    pub async fn declare_size(&self) -> Result<()> {
        let size = self.servers.len();
        let mut implied = true;
        for host in self.server_hosts() {
            implied &= read_config(&self.files[&host])?["bootstrap_expect"] == size;
        }
        let flag = format!("-min-quorum={}", if implied { 0 } else { size });
        self.operator.run(&self.clients[0], &["operator", "autopilot", "set-config", &flag]).await.map(|_| ())
    }

    /// docs/servers.md, "Remove a server": three at once.
    async fn replace_three(&mut self) -> Result<()> {
        self.declare_size().await?;
        self.servers.shuffle(&mut self.rng);
        for _ in 0..3 {
            self.add_server().await?;
        }
        self.voters().await?;
        let mut stopped = Vec::new();
        for _ in 0..3 {
            let mut old = self.servers.remove(0);
            self.operator.note(&format!("stop {}", old.name));
            old.stop().await?;
            stopped.push(old);
            self.voters().await?;
        }
        self.retire(&stopped).await
    }

    /// docs/backup.md, "Backup". Returns when it was saved, once there are writes that it lacks.
    async fn save(&self) -> Result<Range<Moment>> {
        let begun = self.observer.now();
        self.operator.run(&self.clients[0], &["snapshot", "save", BACKUP]).await?;
        let saved = begun..self.observer.now();
        self.operator.run_alone(&["snapshot", "inspect", BACKUP]).await?;
        self.observer.all_served().await?;
        Ok(saved)
    }

    async fn restore(&self, agent: &Agent, saved: &Range<Moment>) -> Result<()> {
        let begun = self.observer.now();
        self.operator.run(agent, &["snapshot", "restore", BACKUP]).await?;
        self.observer.ledger.borrow_mut().restored(saved, begun);
        Ok(())
    }

    async fn save_and_restore(&self) -> Result<()> {
        let saved = self.save().await?;
        self.restore(&self.clients[1], &saved).await
    }

    /// docs/backup.md, "Rebuild a cluster": all servers are lost, and new ones start on these hosts.
    async fn rebuild(&mut self, hosts: &[u8]) -> Result<()> {
        let saved = self.save().await?;
        let lost = (0..self.servers.len()).map(|_| self.lose(0)).collect::<Result<Vec<_>>>()?;
        self.outage_is_seen().await?;
        for &host in hosts {
            // `secure add-server` leaves out these two settings of first servers.
            edit(&self.files[&host], |config| {
                config["bootstrap_expect"] = json!(hosts.len());
                config["acl"]["tokens"]["initial_management"] = json!(self.operator.folder.root);
            })?;
            self.set_retry_join(host, hosts)?;
            self.start_server(host)?;
        }
        self.voters().await?;
        // The client agents meet the empty servers meanwhile, which do not serve them.
        sleep(Duration::from_secs(8)).await;
        futures_util::future::try_join_all(self.clients.iter().map(|client| self.sees_trouble(client))).await?;
        self.restore(&self.servers[0], &saved).await?;
        // The backup has the nodes of the old servers, which were never members here.
        for gone in lost.iter().filter(|server| !hosts.contains(&host(server))) {
            self.operator.put(&self.servers[0], "/v1/catalog/deregister", &json!({"Node": gone.name})).await?;
        }
        Ok(())
    }

    /// At other addresses, which one client agent has known all along, and the other learns beside the old ones.
    async fn rebuild_elsewhere(&mut self) -> Result<()> {
        for host in SPARE_HOSTS {
            self.prepare_server(host).await?;
        }
        self.rebuild(&SPARE_HOSTS).await?;
        self.name_spare_addresses(&config_dir(&self.operator.cluster, &self.clients[0].name))?;
        self.stop_client(0).await?;
        self.start_client(0).await
    }

    /// docs/backup.md, "Lost majority".
    async fn recover(&mut self) -> Result<()> {
        self.servers.shuffle(&mut self.rng);
        let replicated = self.observer.now();
        for server in &self.servers {
            self.has_all_writes(server, replicated).await?;
        }
        let lost = (0..self.servers.len().div_ceil(2)).map(|_| self.lose(0)).collect::<Result<Vec<_>>>()?;
        self.observer.ledger.borrow_mut().may_lose(replicated);
        self.outage_is_seen().await?;
        self.operator.run(&self.servers[0], &["snapshot", "save", "-stale", "survivor.snap"]).await?;
        let (recovered, code) = eventually("a survivor that can be recovered", async || self.offer().await).await?;
        self.operator.run(&self.servers[recovered], &["operator", "raft", "recover", &code]).await?;
        self.servers.swap(0, recovered);
        let hosts = self.server_hosts();
        for mut other in self.servers.split_off(1) {
            // It exits by itself if it hears of the recovery first.
            other.stop().await?;
            fs::rename(other.dir.join("raft"), other.dir.with_extension(format!("raft-{}", self.observer.now())))?;
            self.set_retry_join(host(&other), &hosts)?;
            self.start_server(host(&other))?;
        }
        while self.servers.len() < 3 {
            self.add_server().await?;
        }
        self.retire(&lost).await
    }

    /// The survivor that agrees to be recovered, and the flag that confirms it.
    async fn offer(&self) -> Result<(usize, String)> {
        let mut refusals = Vec::new();
        for (place, survivor) in self.servers.iter().enumerate() {
            let output = self.operator.attempt(Some(survivor), &["operator", "raft", "recover"]).await?.text;
            if let Some(flag) = output.split_whitespace().find(|word| word.starts_with("-confirm=")) {
                return Ok((place, flag.to_owned()));
            }
            refusals.push(output);
        }
        Err(refusals.join("; ").into())
    }

    /// docs/servers.md, "Upgrade" and "Rollback". The first step, `finish`, is omitted, which must lose nothing.
    /// Some drills restore the backup while the servers' releases differ.
    pub async fn install(&mut self, program: &Path) -> Result<()> {
        let saved = self.save().await?;
        let leader = self.voters().await?;
        let last = self.servers.len() - 1;
        self.servers.swap(leader, last);
        let restore_after = self.rng.random_range(0..3 * last);
        for place in 0..=last {
            let server = &mut self.servers[place];
            self.operator.note(&format!("restart {} with {}", server.name, program.display()));
            server.stop().await?;
            program.clone_into(&mut server.program);
            server.start()?;
            self.has_caught_up(&self.servers[place]).await?;
            // A cluster from the origin may be below the feature level of a restore that takes only the data.
            if place == restore_after && place < last && self.options.origin.is_none() {
                self.restore(&self.clients[1], &saved).await?;
            }
        }
        program.clone_into(&mut self.operator.cluster.program);
        for client in 0..self.clients.len() {
            self.stop_client(client).await?;
            program.clone_into(&mut self.clients[client].program);
            self.start_client(client).await?;
            self.services_return().await?;
        }
        Ok(())
    }

    /// Waits until a restarted server is alive, and a voter without lag.
    async fn has_caught_up(&self, server: &Agent) -> Result<()> {
        let mut goal = None;
        eventually(&format!("{} to catch up", server.name), async || {
            let peers = self.operator.peers(server).await?;
            // Under load a follower always trails a little, so the goal is what the leader had at first.
            let goal = *goal.get_or_insert(peers.iter().find(|peer| peer.leads).ok_or("none leads")?.index + 1);
            let current = peers.iter().any(|peer| peer.name == server.name && peer.votes && peer.index >= goal);
            let alive = self.operator.alive(&self.clients[0]).await?.contains(&server.name);
            if current && alive { Ok(()) } else { Err(format!("alive: {alive}, {peers:?}").into()) }
        })
        .await
    }

    /// docs/security.md, "Encrypt gossip".
    async fn rotate_key(&self) -> Result<()> {
        self.operator.run(&self.clients[0], &["keyring", "-rotate"]).await?;
        let keys = self.operator.run(&self.clients[0], &["keyring", "-list"]).await?;
        let new = keys.split_whitespace().find(|word| word.ends_with('=')).ok_or("no gossip key is listed")?;
        // For new servers, and for those that lose their data directory.
        self.files.values().try_for_each(|files| edit(files, |config| config["encrypt"] = json!(new)))
    }

    /// docs/security.md, "Renew the servers' certificates". The servers read their files where the command writes them.
    async fn renew_certificates(&self) -> Result<()> {
        self.operator.run_alone(&["secure", "renew"]).await?;
        for server in &self.servers {
            self.operator.run(server, &["reload"]).await?;
        }
        Ok(())
    }

    /// Replaces the CA by hand, which works with every release. `.ci/runbooks/run` uses `secure renew -new-ca`.
    async fn replace_ca(&self) -> Result<()> {
        let [ca, key] = ["consul-agent-ca.pem", "consul-agent-ca-key.pem"];
        let here = &self.operator.cluster.dir;
        let operator = self.operator.folder.path.join("operator");
        self.operator.run_alone(&["tls", "ca", "create"]).await?;
        fs::write(operator.join(ca), [fs::read(operator.join(ca))?, fs::read(here.join(ca))?].concat())?;
        self.renew_certificates().await?;
        self.copy_authority().await?;
        fs::rename(here.join(key), operator.join(key))?;
        self.renew_certificates().await?;
        fs::rename(here.join(ca), operator.join(ca))?;
        self.renew_certificates().await?;
        self.copy_authority().await?;
        // Connections that the new settings reject are closed within 2 s.
        sleep(Duration::from_secs(2)).await;
        Ok(())
    }

    async fn copy_authority(&self) -> Result<()> {
        for client in &self.clients {
            let files = config_dir(&self.operator.cluster, &client.name);
            fs::copy(self.files[&1].join("authority.pem"), files.join("authority.pem"))?;
            self.operator.run(client, &["reload"]).await?;
        }
        Ok(())
    }

    /// docs/servers.md, "Stop and restart". The client agents return first, with nothing but their caches.
    async fn restart_all(&mut self) -> Result<()> {
        let crash: bool = self.rng.random();
        self.operator.note(if crash { "kill all servers" } else { "stop all servers" });
        for server in &mut self.servers {
            if crash {
                server.kill();
            } else {
                server.stop().await?;
            }
        }
        for client in 0..self.clients.len() {
            self.stop_client(client).await?;
        }
        for client in 0..self.clients.len() {
            self.start_client(client).await?;
        }
        self.outage_is_seen().await?;
        self.operator.note("start all servers");
        self.servers.iter_mut().try_for_each(Agent::start)
    }
}
