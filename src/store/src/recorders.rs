//! The connections of a recorder or a command to all hosts: to the recorders, through their members or nodes,
//! and to the members themselves.

use std::time::Duration;

use bytes::Bytes;
use quorate_membership::survey::Survey;
use quorate_protocol::log::LogError;
use tokio::time::timeout;

use crate::copies::{self, Holders};
use crate::etcd::client::Client;
use crate::etcd::reports::{Paths, survey};
use crate::etcd::service;
use crate::etcd::url::Url;
use crate::rpc::channel::{Channel, framed_parts};
use crate::rpc::tls::IdentityError;
use crate::rpc::{Refusal, encode};

const PAUSES_WITHIN: Duration = Duration::from_secs(1);

/// All hosts of a machine.
pub struct Hosts {
    /// This host's is among them.
    pub names: Vec<String>,
    way: Way,
}

enum Way {
    Members(Client),
    /// Or why this host has no TLS.
    Nodes(Result<Vec<Channel>, IdentityError>),
}

impl Hosts {
    /// Those of the built-in store, as seen from the one called `own`.
    pub fn of_members(url: Url, own: &str) -> Result<Hosts, LogError> {
        let (names, own) = (
            url.members.iter().map(|it| it.name.clone()).collect(),
            url.position(own),
        );
        Ok(Hosts {
            names,
            way: Way::Members(Client::new(url, own)?),
        })
    }

    /// Those beside a database.
    pub fn of_nodes(holders: &Holders) -> Hosts {
        Hosts {
            names: holders.nodes.iter().map(|it| it.name.clone()).collect(),
            way: Way::Nodes(holders.channels()),
        }
    }

    /// Sends an encoded `request` to the recorder `at` this position.
    pub async fn ask(&self, at: usize, request: &[u8], time_limit: Duration) -> Result<Bytes, LogError> {
        let (channel, method, head) = match &self.way {
            Way::Members(client) => (client.service(at), service::METHOD, encode(&service::Request::Recorder)),
            Way::Nodes(Ok(all)) => (&all[at], copies::METHOD, encode(&copies::Question::Recorder)),
            Way::Nodes(Err(why)) => return Err(LogError::Unavailable(why.to_string())),
        };
        let answer = timeout(time_limit, channel.call(method, framed_parts(&[&head, request]))).await;
        let answer = answer
            .map_or(Err("no answer".to_owned()), |it| it.map_err(|error| error.what))
            .map_err(LogError::Unavailable)?;
        match postcard::take_from_bytes::<Result<(), Refusal>>(&answer) {
            Ok((Ok(()), rest)) => Ok(answer.slice_ref(rest)),
            Ok((Err(refusal), _)) => Err(LogError::Unavailable(refusal.to_string())),
            Err(error) => Err(LogError::Unavailable(error.to_string())),
        }
    }

    /// The survey of what the members say now, if there are any.
    pub async fn survey(&self, machine: &str, paths: Paths) -> Option<Survey> {
        match &self.way {
            Way::Members(client) => Some(survey(client, machine, paths).await),
            Way::Nodes(_) => None,
        }
    }

    /// Lets the member with this `name` stand still for one outage of a drill, if there is one.
    /// After a survey, that needs no new connection.
    ///
    /// # Errors
    /// Why it may not have done so.
    pub async fn pause(&self, name: &str) -> Result<(), impl std::error::Error + use<>> {
        let Way::Members(client) = &self.way else { return Ok(()) };
        let Some(member) = client.url().position(name) else {
            return Ok(());
        };
        service::request(client, member, &service::Request::Pause, PAUSES_WITHIN).await
    }
}
