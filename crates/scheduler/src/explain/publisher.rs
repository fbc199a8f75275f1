//! Serves verdicts to every API server, since a client may be connected to any.

use std::collections::BTreeMap;
use std::time::Duration;

use api::ObjectKey;
use client::{Client, Session};
use daemon::tasks;
use futures::StreamExt as _;
use tokio::sync::{mpsc, watch as latest};
use tokio::task::JoinHandle;
use tokio_stream::wrappers::ReceiverStream;
use wire::verdicts::{Question, Verdict};

use crate::explain::verdicts::Verdicts;

/// Time until a stream that broke is opened again.
const AGAIN: Duration = Duration::from_secs(5);
/// Answers under way.
const QUEUE: usize = 16;

/// The API servers that may ask.
pub struct ApiServers {
    /// How the scheduler reaches them. The server that it names always belongs to them.
    pub session: Session,
    /// Their URLs, as they come and go.
    pub servers: latest::Receiver<Vec<String>>,
}

/// A stream to one of them; it ends with this.
struct Listener(JoinHandle<()>);

impl Drop for Listener {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl ApiServers {
    /// Answers them for as long as this runs.
    pub(crate) async fn tell(&mut self, verdicts: &Verdicts) {
        let mut listeners: BTreeMap<String, Listener> = BTreeMap::new();
        loop {
            let mut servers = self.servers.borrow_and_update().clone();
            // A server that is known by two names asks twice, and takes the first answer.
            servers.push(self.session.server.clone());
            listeners.retain(|server, _| servers.contains(server));
            for server in servers {
                let listener = |server: &String| self.listener(server, verdicts);
                listeners.entry(server).or_insert_with_key(listener);
            }
            if self.servers.changed().await.is_err() {
                // Nobody follows them: they stay as they are.
                std::future::pending::<()>().await;
            }
        }
    }

    fn listener(&self, server: &str, verdicts: &Verdicts) -> Listener {
        // This server or none: another has a stream of its own.
        let session = Session { server: server.to_owned(), servers_file: None, ..self.session.clone() };
        let (server, verdicts) = (server.to_owned(), verdicts.clone());
        Listener(tasks::spawn("tell-verdicts", async move {
            let client = match Client::new(&session, "kube-scheduler") {
                Ok(client) => client,
                Err(error) => return tracing::warn!(server, %error, "cannot publish scheduling verdicts"),
            };
            loop {
                if let Err(error) = serve(&client, &verdicts).await {
                    tracing::debug!(server, %error, "cannot publish scheduling verdicts; retrying");
                }
                tokio::time::sleep(AGAIN).await;
            }
        }))
    }
}

async fn serve(client: &Client, verdicts: &Verdicts) -> Result<(), tonic::Status> {
    let (answers, waiting) = mpsc::channel(QUEUE);
    let questions = client.verdicts().answer(ReceiverStream::new(waiting)).await?;
    let mut questions = questions.into_inner();
    while let Some(question) = questions.next().await {
        if answers.send(answer(verdicts, &question?)).await.is_err() {
            break;
        }
    }
    Ok(())
}

fn answer(verdicts: &Verdicts, question: &Question) -> Verdict {
    let explanation = verdicts.explain(&ObjectKey::new(question.namespace.as_str(), question.name.as_str()));
    let json = explanation.and_then(|found| serde_json::to_vec(&found).ok()).unwrap_or_default();
    Verdict { number: question.number, json: json.into() }
}
