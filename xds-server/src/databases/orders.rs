//! Operator commands to a database. Each is validated and audited before it runs.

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

/// Maximum attempts to get a checkpoint that finishes within the agent request timeout.
const CHECKPOINTS: usize = 10;
/// Timeout for the coordinator to accept and answer a command.
const ANSWER: Duration = Duration::from_secs(6);

type Refused = Box<ApiError>;

/// Handle to a database that this server coordinates.
#[derive(Debug, Clone)]
pub(crate) struct Handle {
    pub(crate) database: Arc<Database>,
    pub(crate) agents: Arc<Agents>,
    pub(crate) picture: watch::Receiver<Picture>,
    pub(crate) requests: mpsc::Sender<Request>,
}

impl Handle {
    /// Starts the requested command, which the coordinator then completes. `audit` is awaited before any change, and is
    /// skipped for dry runs and for commands that fail validation.
    ///
    /// # Errors
    /// Returns the blocker and its remedy. Nothing has changed unless the error says that the store was unavailable.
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

    /// Returns the record that results from `wish`, or `None` if it is already satisfied.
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
            None => "the failover coordinator did not respond".to_owned(),
        };
        let lift = if dry_run {
            "try again when `tidegate status` shows that the store is healthy"
        } else {
            "the command may still have started; check with `tidegate replicas`"
        };
        Err(Box::new(ApiError::new(Code::StoreUnavailable, why, lift).retryable()))
    }

    /// Checkpoints while writes are still served, to shorten the shutdown checkpoint that writers must wait for.
    async fn checkpoint(&self, primary: MemberId) -> Result<(), Refused> {
        let mut last = String::new();
        for _ in 0..CHECKPOINTS {
            match self.agents.ask(primary, Order::Checkpoint).await {
                Ok(_) => return Ok(()),
                Err(why) => last = why,
            }
        }
        let why = format!(
            "{} did not finish a checkpoint in time ({last}): a switchover would pause writes for too long",
            name(&self.database, primary)
        );
        Err(Box::new(ApiError::new(Code::PromotionRefused, why, "try again when the write load is lower").retryable()))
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

/// Resolves a member name, region or provider to members.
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
    let why = format!("`{place}` matches no member of {}", database.name);
    Box::new(ApiError::new(Code::NotFound, why, format!("its members are {}", known.join(", "))))
}

/// Converts a rejection to an API error; `None` if the request is already satisfied.
fn refusal(database: &Database, why: &Declined) -> Option<Refused> {
    let refused = |why: &str, lift: &str| ApiError::new(Code::PromotionRefused, with_names(database, &why), lift);
    Some(Box::new(match why {
        Declined::Already => return None,
        Declined::Serves => {
            refused("the primary is serving", "`tidegate switchover DB --to PLACE --reason WHY` moves it without loss")
        }
        Declined::EndUnknown => refused(
            "replication was asynchronous, and the primary cannot send its remaining log to the requested member",
            "omit --to to promote the most up-to-date member, then switch over",
        ),
        Declined::Backlog(who, behind) => refused(
            &format!("{who} has not replayed the last {behind} of the log: writes would be paused until it has"),
            "try again when it has caught up; a long query or `pg_wal_replay_pause()` may be blocking replay",
        )
        .retryable(),
        Declined::NoPrimary => {
            refused("there is no primary to switch over from", "`tidegate promote DB --dry-run` shows which member can be promoted")
        }
        Declined::UnderWay(stage) => {
            refused(&format!("a failover is under way: {}", stage.word()), "watch it with `tidegate replicas -w`")
                .retryable()
        }
        Declined::NotMissed(who) => {
            refused(&format!("recovery from a store restore is not waiting for {who}"), "`tidegate replicas` shows which members it is waiting for")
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
            let lift = format!("to unblock: {}", told::lifted_by(database, why).join("; "));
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
    let old = record.primary.map_or_else(|| "the previous primary".to_owned(), |id| name(database, id));
    let new = to.as_deref().unwrap_or("the most up-to-date member");
    let steps = match (chosen, wish) {
        (Some(choice), _) => vec![told::promotion(database, choice).sentence()],
        (None, Wish::Switchover(_)) => vec![
            format!("epoch {epoch}: {old} closes its writers' sessions, sends the rest of its log, and stops"),
            format!("{new} is promoted if it has the full log; otherwise {old} resumes serving"),
        ],
        (None, Wish::Promote { .. } | Wish::Vouch(_)) => vec![
            format!("epoch {epoch}: {old} is fenced"),
            format!("once fencing is proven, {new} is promoted if its lag is within the limit"),
        ],
    };
    api::DatabaseAnswer { api_version, epoch: Some(epoch.0), to, steps }
}
