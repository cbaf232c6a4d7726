//! Asks a member for the verdict on the hosts.

use std::time::Duration;

use quorate_membership::health::{Fitness, Health, HostHealth};
use quorate_membership::report::NodeReport;

use super::Etcd;
use super::client::Client;
use super::service::{Request, exchange, request};
use crate::rpc::channel::framed_parts;
use crate::rpc::encode;
use crate::watch::Gist;

const ANSWER_WITHIN: Duration = Duration::from_millis(1500);

/// What a node gets.
pub enum Told {
    /// By its own member.
    Own(Health),
    /// By another one, whose clocks mean nothing here. It is empty if none answers.
    Other(Vec<HostHealth>),
    /// No monitor measures its host.
    Nothing,
}

impl Etcd {
    /// Gives the `report` of the node called `name` to its member; see [`Watch::next`](crate::watch::Watch::next).
    pub async fn next_health(&self, name: &str, report: NodeReport, known: Gist) -> Told {
        let Some(own) = self.client.url().position(name) else {
            return Told::Nothing;
        };
        let json = serde_json::to_vec(&report).expect("a report is plain data");
        let node = Some(report.vitals);
        let message = framed_parts(&[&encode(&Request::Health { node, known }), &json]);
        match exchange(&self.client, own, message, ANSWER_WITHIN).await {
            Ok((health, _)) => Told::Own(health),
            Err(_) => Told::Other(nearest(&self.client).await),
        }
    }
}

/// The hosts that should not get the lead.
pub(crate) fn unfit(hosts: Vec<HostHealth>) -> Vec<String> {
    let unfit = hosts
        .into_iter()
        .filter(|it| matches!(it.fitness, Fitness::Sick | Fitness::Recovering));
    unfit.map(|it| it.host).collect()
}

pub(crate) async fn nearest(client: &Client) -> Vec<HostHealth> {
    let asked = Request::Health {
        node: None,
        known: Gist::default(),
    };
    for member in client.nearest() {
        if let Ok(Health { hosts, .. }) = request(client, *member, &asked, ANSWER_WITHIN).await {
            return hosts;
        }
    }
    Vec::new()
}
