//! A person's order to a database: judged, written to the audit, and only then carried out.

use crate::databases::told::{self, name, with_names};
use std::sync::Arc;
use std::time::Duration;
use tidegate_api::{self as api, AcceptedLoss, ApiError, Code, DatabaseOrder};
use tidegate_config::{Database, DatabaseMember};
use tidegate_domain::{LossBound, MemberId, Members, Millis, Obstacle, Phase, Record, Refusal};
use tidegate_failover::core::{Declined, Wish};
use tidegate_failover::wire::Order;
use tidegate_failover::{Agents, Picture, Request, Unmet};
use tokio::sync::{mpsc, oneshot, watch};

/// Checkpoints that a primary may need until one is quick. Each has the time of an agent's answer.
const CHECKPOINTS: usize = 10;
/// For a driver to take an order up and answer it.
const ANSWER: Duration = Duration::from_secs(6);

type Refused = Box<ApiError>;

/// One database while this server drives it.
#[derive(Debug, Clone)]
pub(crate) struct Handle {
    pub(crate) database: Arc<Database>,
    pub(crate) agents: Arc<Agents>,
    pub(crate) picture: watch::Receiver<Picture>,
    pub(crate) requests: mpsc::Sender<Request>,
}

impl Handle {
    /// Begins what `request` asks for; the driver sees it through. `audit` is awaited before anything is changed, and not for a
    /// dry run nor for what is refused at first sight.
    ///
    /// # Errors
    /// Says what speaks against it and what would lift that. Nothing has changed, unless the store did not answer: the error says so.
    pub(crate) async fn order<T>(
        &self,
        request: &api::DatabaseRequest,
        audit: impl Future<Output = Result<T, Refused>>,
    ) -> Result<api::DatabaseAnswer, Refused> {
        let wish = wish(&self.database, &request.order)?;
        let mut record = self.ask(wish, true).await?;
        if let Some(would) = record.as_ref().filter(|_| !request.dry_run) {
            if let (Wish::Switchover(_), Some(primary)) = (wish, would.primary) {
                self.checkpoint(primary).await?;
            }
            audit.await?;
            record = self.ask(wish, false).await?;
        }
        Ok(answer(&self.database, wish, record.as_ref()))
    }

    /// The record that `wish` leads to; none: it is so already.
    async fn ask(&self, wish: Wish, dry_run: bool) -> Result<Option<Record>, Refused> {
        let (reply, answer) = oneshot::channel();
        let asked = async {
            self.requests.send(Request { wish, dry_run, reply }).await.ok()?;
            answer.await.ok()
        };
        let why = match tokio::time::timeout(ANSWER, asked).await.ok().flatten() {
            Some(Ok(record)) => return Ok(Some(record)),
            Some(Err(Unmet::Declined(why))) => return refusal(&self.database, &why).map_or(Ok(None), Err),
            Some(Err(Unmet::Store(error))) => error.to_string(),
            None => "the database's driver gave no answer".to_owned(),
        };
        let lift = if dry_run {
            "try again when `tidegate status` shows the store well"
        } else {
            "it may have begun all the same: `tidegate replicas` shows it"
        };
        Err(Box::new(ApiError::new(Code::StoreUnavailable, why, lift).retryable()))
    }

    /// Writers wait for the checkpoint with which the old primary ends: all that can be is written while they are still served.
    async fn checkpoint(&self, primary: MemberId) -> Result<(), Refused> {
        let mut last = String::new();
        for _ in 0..CHECKPOINTS {
            match self.agents.ask(primary, Order::Checkpoint).await {
                Ok(_) => return Ok(()),
                Err(why) => last = why,
            }
        }
        let why = format!(
            "{} finishes no checkpoint in time ({last}): writes would be paused for long",
            name(&self.database, primary)
        );
        Err(Box::new(ApiError::new(Code::PromotionRefused, why, "try again when it writes less").retryable()))
    }
}

fn wish(database: &Database, order: &DatabaseOrder) -> Result<Wish, Refused> {
    Ok(match order {
        DatabaseOrder::Switchover { to } => Wish::Switchover(at(database, to)?),
        DatabaseOrder::Promote { to, break_glass } => Wish::Promote {
            among: to.as_deref().map(|to| at(database, to)).transpose()?,
            loss: break_glass.map(|loss| match loss {
                AcceptedLoss::UpToMs(ms) => LossBound::UpTo(Millis(ms)),
                AcceptedLoss::Unknown => LossBound::Whatever,
            }),
        },
        DatabaseOrder::Vouch { destroyed } => {
            let id = |name: &String| database.named(name).map(|member| member.id).ok_or_else(|| nobody(database, name));
            Wish::Vouch(destroyed.iter().map(id).collect::<Result<_, _>>()?)
        }
    })
}

fn region(member: &DatabaseMember) -> String {
    member.region.as_ref().map(ToString::to_string).unwrap_or_default()
}

/// The member of this name, or those in this region or provider.
fn at(database: &Database, place: &str) -> Result<Members, Refused> {
    if let Some(member) = database.named(place) {
        return Ok(Members::only(member.id));
    }
    let there = |member: &&DatabaseMember| region(member) == place || region(member).split('/').next() == Some(place);
    let found: Members = database.members.iter().filter(there).map(|member| member.id).collect();
    if found.is_empty() { Err(nobody(database, place)) } else { Ok(found) }
}

fn nobody(database: &Database, place: &str) -> Refused {
    let known: Vec<String> = database.members.iter().map(|m| format!("{} in {}", m.name, region(m))).collect();
    let why = format!("`{place}` names no member of {}", database.name);
    Box::new(ApiError::new(Code::NotFound, why, format!("it has {}", known.join(", "))))
}

/// None where all is as it is wanted.
fn refusal(database: &Database, why: &Declined) -> Option<Refused> {
    let refused = |why: &str, lift: &str| ApiError::new(Code::PromotionRefused, with_names(database, &why), lift);
    Some(Box::new(match why {
        Declined::Already => return None,
        Declined::Serves => {
            refused("its primary serves", "`tidegate switchover DB --to PLACE --reason WHY` moves it without loss")
        }
        Declined::EndUnknown => refused(
            "no write waited for a standby, and the primary cannot hand its log over to the one that you name",
            "leave out --to, so that the most advanced follows, and switch over afterwards",
        ),
        Declined::Backlog(who, behind) => refused(
            &format!("{who} has not replayed the last {behind} of the log: writes would be paused until it has"),
            "try again when it has caught up; a long query or `pg_wal_replay_pause()` there may hold it",
        )
        .retryable(),
        Declined::NoPrimary => {
            refused("no primary could hand over", "`tidegate promote DB --dry-run` says who could follow")
        }
        Declined::UnderWay(stage) => {
            refused(&format!("a failover is under way: {}", stage.word()), "`tidegate replicas -w` shows it go on")
                .retryable()
        }
        Declined::NotMissed(who) => {
            refused(&format!("no restore of the store waits for {who}"), "`tidegate replicas` says who is waited for")
        }
        Declined::Obstacle(why) => {
            let forbidden = |against: &[Refusal]| against.iter().any(|r| matches!(r, Refusal::Forbidden(_)));
            let code = match why {
                Obstacle::NoCandidate(all) if !all.is_empty() && all.iter().all(|(_, r)| forbidden(r)) => {
                    Code::PlaceForbidden
                }
                _ => Code::PromotionRefused,
            };
            let detail = |line: api::ObstacleLine| {
                let who = line.member.map_or_else(String::new, |member| member + " ");
                format!("{who}{} (runbook {})", line.why, line.runbook)
            };
            let details = told::obstacles(database, why).into_iter().map(detail).collect();
            let lift = format!("it is lifted by this: {}", told::lifted_by(database, why).join("; "));
            ApiError::new(code, "nothing was changed", lift).with_details(details)
        }
    }))
}

fn answer(database: &Database, wish: Wish, record: Option<&Record>) -> api::DatabaseAnswer {
    let api_version = api::VERSION.to_owned();
    let Some(record) = record else {
        let steps = vec![format!("the primary of {} is there already", database.name)];
        return api::DatabaseAnswer { api_version, epoch: None, to: None, steps };
    };
    let (epoch, chosen) =
        (record.stamp.epoch, record.choice.as_ref().filter(|c| record.phase == Phase::Promoting(c.to)));
    let to = chosen.map(|choice| choice.to).or(record.heir).map(|id| name(database, id));
    let old = record.primary.map_or_else(|| "whoever was primary".to_owned(), |id| name(database, id));
    let new = to.as_deref().unwrap_or("the most advanced member");
    let steps = match (chosen, wish) {
        (Some(choice), _) => vec![told::promotion(database, choice).sentence()],
        (None, Wish::Switchover(_)) => vec![
            format!("epoch {epoch}: {old} closes its writers' sessions, sends the rest of its log, and stops"),
            format!("{new} is promoted if it holds all of it; else {old} serves again"),
        ],
        (None, Wish::Promote { .. } | Wish::Vouch(_)) => vec![
            format!("epoch {epoch}: {old} is fenced"),
            format!("once that is proven {new} is promoted, if its lag is within the limit"),
        ],
    };
    api::DatabaseAnswer { api_version, epoch: Some(epoch.0), to, steps }
}
