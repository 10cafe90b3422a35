//! The execution of one procedure during one round.

use std::collections::BTreeSet;

use anyhow::{Context, anyhow, ensure};
use serde_json::{Value, json};

use quorate_network::client::HttpResponse;

use super::settings::{Change, Evidence};
use super::table::{Effect, Flag, Line, Procedure, Role};
use crate::entropy::Seed;
use crate::faults::pick;
use crate::scenario::sites::responses::describe;
use crate::scenario::sites::{Run, SETTLE_TIMEOUT};
use crate::sites::{ACCESS_KEY, SECRET_KEY, Site};

/// The number of the first cycle. All numbers have three digits, so none is a prefix of another.
const FIRST_CYCLE: usize = 100;
const ROOT_KEY: &str = "SIMULATIONROOTKEY";
const POLICY: &str = concat!(
    r#"{"Version":"2012-10-17","Statement":[{"Effect":"Allow","#,
    r#""Action":["s3:GetObject"],"Resource":["arn:aws:s3:::*"]}]}"#
);
const TRUST_POLICY: &str = concat!(
    r#"{"Version":"2012-10-17","Statement":[{"Effect":"Allow","#,
    r#""Principal":{"AWS":"$account"},"Action":"sts:AssumeRole"}]}"#
);

/// A procedure that the operator follows in the current round.
pub(in crate::scenario::sites) struct Assignment<'a> {
    pub(super) run: &'a Run,
    pub(super) procedure: &'a Procedure,
    pub(super) seed: Seed,
    /// The site of the preparations, and of all requests of a local procedure.
    pub(super) site: Site,
    /// The response to the last preparation.
    pub(super) prepared: Value,
}

impl Assignment<'_> {
    /// Returns the number of steps that the procedure has taken in all rounds.
    fn position(&self) -> usize {
        self.run.commands.positions.borrow().get(&self.procedure.name).copied().unwrap_or(0)
    }

    /// Replaces the variables in `text` for a request to one member.
    fn expand(&self, text: &str, (site, member): (&Site, u64)) -> String {
        let mut others: Vec<&str> = self.run.sites().iter().map(|it| it.name).collect();
        others.retain(|name| *name != site.name);
        let other = if others.is_empty() { site.name } else { pick(Seed(member), &others) };
        let node = |member| format!("machine-10.0.0.{}", site.member(member).as_bytes()[0]);
        let field = |name: &str| self.prepared[name].as_str().unwrap_or_default().to_owned();
        let variables = [
            ("$trust", TRUST_POLICY.to_owned()),
            ("$account", field("account_number")),
            ("$arn", field("arn")),
            ("$cycle", (FIRST_CYCLE + self.position() / self.procedure.steps().len()).to_string()),
            ("$endpoints", json!(site.address().endpoints).to_string()),
            ("$key", ACCESS_KEY.to_owned()),
            ("$node", node(member)),
            ("$now", self.run.deployment.clock.wall().0.to_string()),
            ("$other", other.to_owned()),
            ("$owner", field("owner_id")),
            ("$peer", node(member.wrapping_add(1))),
            ("$policy", POLICY.to_owned()),
            ("$root", ROOT_KEY.to_owned()),
            ("$round", self.seed.0.to_string()),
            ("$secret", SECRET_KEY.to_owned()),
            ("$site", site.name.to_owned()),
            ("$size", site.cluster.members().len().to_string()),
            ("$tag", "Tags.member.1.Key=team Tags.member.1.Value=storage".to_owned()),
            ("$zone", site.cluster.zone(site.member(member)).to_owned()),
            ("$before", self.prepared.to_string()),
        ];
        variables.iter().fold(text.to_owned(), |text, (name, value)| text.replace(*name, value))
    }

    pub(super) async fn prepare(&mut self) -> anyhow::Result<()> {
        let procedure = self.procedure;
        if procedure.is(Flag::Root) {
            let create = async || {
                let created = self.site.command(|node| async move {
                    node.registry().keep_root(ROOT_KEY, SECRET_KEY).await
                });
                created.await
            };
            self.run.deployment.eventually(SETTLE_TIMEOUT, create).await?;
        }
        for line in procedure.lines(Role::Remote) {
            self.insist(line, self.run.backup()).await?;
        }
        for line in procedure.lines(Role::Before) {
            let response = self.insist(line, &self.site).await?;
            self.prepared = serde_json::from_slice(&response.body).unwrap_or_default();
        }
        Ok(())
    }

    pub(super) async fn undo(&self, site: &Site) -> anyhow::Result<()> {
        for line in self.procedure.lines(Role::Undo) {
            self.insist(line, site).await?;
        }
        Ok(())
    }

    /// Repeats a command until it succeeds. Without an effect, it may also be refused as needless.
    async fn insist(&self, line: &Line, site: &Site) -> anyhow::Result<HttpResponse> {
        let attempt = async || {
            let response = self.issue(line, (site, self.seed.0)).await?;
            let is_needless = response.status.is_client_error() && line.effect.is_none();
            ensure!(response.status.is_success() || is_needless, "{:?}", response.body);
            Ok(response)
        };
        let result = self.run.deployment.eventually(SETTLE_TIMEOUT, attempt).await;
        result.with_context(|| format!("I8: {} fails {:.90}", site.name, line.request))
    }

    /// Takes steps at random times and sites. Their number is small, because each change of a
    /// setting hides the loss of the previous one.
    pub(in crate::scenario::sites) async fn follow(&self) {
        let count = self.seed.of("steps").between(1, self.procedure.steps().len() as u64 + 2);
        for seed in (0..count).map(|number| self.seed.with(number)) {
            self.run.pause(seed, 0..(20_000 / count).min(7_000)).await;
            if !self.run.is_writing.get() || self.run.commands.is_suspended.get() {
                return;
            }
            let sites = self.run.sites();
            let gateway = match self.procedure.is(Flag::Local) {
                true => (&self.site, self.seed.0),
                false => (pick(seed.of("site"), &Vec::from_iter(&sites)), seed.0),
            };
            drop(Box::pin(self.step(gateway)).await);
        }
    }

    /// Issues the next step, which remains the next one until a site has decided it.
    pub(super) async fn step(&self, gateway: (&Site, u64)) -> anyhow::Result<HttpResponse> {
        let (run, steps, position) = (self.run, self.procedure.steps(), self.position());
        let line = steps[position % steps.len()];
        let response = self.issue(line, gateway).await;
        let is_done = response.as_ref().is_ok_and(|it| it.status.is_success());
        run.count(if is_done { "commands" } else { "failed commands" });
        if response.as_ref().is_ok_and(|it| !it.status.is_server_error()) {
            run.commands.positions.borrow_mut().insert(self.procedure.name.clone(), position + 1);
        } else if line.effect.is_some() && run.ledger.borrow().calm_since.is_some() {
            let (site, failure) = (gateway.0.name, describe(&response));
            run.judge(Err(anyhow!("I8: {site} is healthy, but fails {}: {failure}", line.request)));
        }
        response
    }

    /// Sends a command, and records its effect in the model.
    async fn issue(&self, line: &Line, gateway: (&Site, u64)) -> anyhow::Result<HttpResponse> {
        let (run, request) = (self.run, self.expand(&line.request, gateway));
        let (Some(effect), Some(probe)) = (&line.effect, self.procedure.lines(Role::Probe).pop())
        else {
            return run.call(gateway, &request).await;
        };
        let subject = (self.procedure.name.clone(), self.expand(&probe.request, gateway));
        let mut change = Change {
            description: format!("{request:.50} at {} at {:?}", gateway.0.name, run.now()),
            effect: Effect(self.expand(&effect.0, gateway)),
            evidence: Evidence::Unknown,
        };
        let settings = &run.commands.settings;
        settings.borrow_mut().entry(subject.clone()).or_default().0.push(change.clone());
        let response = run.call(gateway, &request).await?;
        // Even a refusal can follow a first attempt whose response was lost between the sites.
        if response.status.is_success() {
            let setting = settings.borrow().get(&subject).cloned().unwrap_or_default();
            let can_witness = |site: &str| {
                site == gateway.0.name || !(effect.is_removal() && setting.missed_addition(site))
            };
            change.evidence = self.gather_evidence(&subject.1, &change.effect, can_witness).await;
            run.note(&format!("{change:?}"));
            if let Some(last) = settings.borrow_mut().entry(subject).or_default().0.last_mut() {
                *last = change;
            }
        }
        Ok(response)
    }

    async fn gather_evidence(
        &self,
        probe: &str,
        effect: &Effect,
        can_witness: impl Fn(&str) -> bool,
    ) -> Evidence {
        if self.procedure.is(Flag::Local) {
            return Evidence::Settled;
        }
        let (sites, mut witnesses) = (self.run.sites(), BTreeSet::new());
        for site in &sites {
            let result = self.run.commands.observe(site, self.seed.0, probe).await;
            if result.is_ok_and(|it| effect.is_shown_by(&it)) && can_witness(site.name) {
                witnesses.insert(site.name);
            }
        }
        if witnesses.len() == sites.len() {
            Evidence::Settled
        } else if self.procedure.is(Flag::Revoking) && effect.is_removal() {
            Evidence::RevokedAt(witnesses)
        } else {
            Evidence::SeenAt(witnesses)
        }
    }
}
