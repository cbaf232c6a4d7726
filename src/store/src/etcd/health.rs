//! Asks a member for the verdict on the hosts.

use std::time::Duration;

use quorate_membership::health::{Fitness, Health, HostHealth, NodeVitals};

use super::Etcd;
use super::client::Client;
use super::service::{Request, request};
use crate::rpc::is_too_old;
use crate::watch::Gist;

const ANSWER_WITHIN: Duration = Duration::from_millis(1500);

/// What a node gets.
pub enum Told {
    /// By its own member.
    Own(Health),
    /// By another one, whose clocks mean nothing here. It is empty if none answers.
    Other(Vec<HostHealth>),
    /// Its member runs release 0.3.0, which measures nothing.
    Nothing,
}

impl Etcd {
    /// For the node called `name`; see [`Watch::next`](crate::watch::Watch::next).
    pub async fn next_health(&self, name: &str, node: NodeVitals, known: Gist) -> Told {
        let Some(own) = self.client.url().position(name) else {
            return Told::Nothing;
        };
        match request(
            &self.client,
            own,
            &Request::Health {
                node: Some(node),
                known,
            },
            ANSWER_WITHIN,
        )
        .await
        {
            Ok(health) => Told::Own(health),
            answer if is_too_old(&answer) => Told::Nothing,
            Err(_) => Told::Other(nearest(&self.client).await),
        }
    }
}

/// That of the nearest member at `url` that answers.
pub async fn hosts(url: &str) -> Vec<HostHealth> {
    let Ok(client) = Client::of(url) else { return Vec::new() };
    nearest(&client).await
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
