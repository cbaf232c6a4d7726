//! What `quorate drill` asks of the members. It keeps its connections, so that a member stops together with its node.

use std::time::Duration;

use quorate_protocol::log::LogError;

use super::client::Client;
use super::service::{Request, request};
use super::status::{WholeMember, ask_all};

const ANSWER_WITHIN: Duration = Duration::from_secs(1);

/// The members of one store.
pub struct Members {
    client: Client,
    machine: String,
}

impl Members {
    /// # Errors
    /// The URL or the key is of no use.
    pub fn of(url: &str, machine: &str) -> Result<Members, LogError> {
        let (client, machine) = (Client::of(url)?, machine.to_owned());
        Ok(Members { client, machine })
    }

    /// What they say now.
    pub async fn status(&self) -> Vec<WholeMember> {
        ask_all(&self.client, &self.machine).await
    }

    /// Lets the member with this `name` stand still for one outage, if there is one.
    ///
    /// # Errors
    /// Why it may not have done so.
    pub async fn pause(&self, name: &str) -> Result<(), String> {
        let Some(member) = self.client.url().position(name) else {
            return Ok(());
        };
        let answer = request(&self.client, member, &Request::Pause, ANSWER_WITHIN).await;
        answer.map_err(|refusal| refusal.to_string())
    }
}
