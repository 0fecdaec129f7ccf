//! Converts cost breakdowns, cost decisions and cost state to API types.

use tidegate_api::{self as api, ApiError, Code, words};
use tidegate_controller::{Model, Now};
use tidegate_domain::{Account, Economics, Fleet, GroupIx, PicoDollars, Ruling, Sheet, SheetLine, Stay, Term, Terms};

/// Converts to millionths of a dollar, rounding to nearest.
pub(crate) fn micros(amount: PicoDollars) -> i64 {
    amount.0.saturating_add(500_000).div_euclid(1_000_000).clamp(i64::MIN.into(), i64::MAX.into()) as i64
}

fn accounting(fleet: &Fleet) -> Result<api::Accounting, Box<ApiError>> {
    let lift = "declare Economics, pools and workloads; see docs/how-to/cost.md";
    let Economics { carbon_method, carbon_price, hour, .. } =
        fleet.economics.as_ref().ok_or_else(|| ApiError::new(Code::NotFound, "cost evaluation is not configured for this fleet", lift))?;
    Ok(api::Accounting {
        carbon_method: carbon_method.word().to_owned(),
        carbon_price_micros: micros(*carbon_price),
        hour_ms: hour.0,
    })
}

fn group(fleet: &Fleet, group: Option<GroupIx>) -> Option<String> {
    group.map(|group| fleet.groups[group.at()].name.to_string())
}

/// Breaks down a service's cost in every region. Lays out the whole fleet, so do not call it on an I/O thread.
///
/// # Errors
/// Fails if cost evaluation is not configured or the service is unknown.
pub(crate) fn explain(model: &Model, service: &str, now: Now) -> Result<api::CostExplanation, Box<ApiError>> {
    let (fleet, accounting) = (&model.fleet, accounting(&model.fleet)?);
    let Some(at) = fleet.services.iter().position(|s| s.name.as_str() == service) else {
        let why = format!("the fleet has no service `{service}`");
        return Err(ApiError::new(Code::NotFound, why, "`tidegate cost report` lists the services evaluated for cost").into());
    };
    let sheets = model.sheets(Some(at.into()), now).iter().map(|s| sheet(fleet, s)).collect();
    let unweighed =
        fleet.services[at].classes.iter().filter(|c| !fleet.is_weighed(**c)).map(|c| fleet.class_name(*c)).collect();
    Ok(api::CostExplanation { api_version: api::VERSION.to_owned(), accounting, sheets, unweighed })
}

fn sheet(fleet: &Fleet, sheet: &Sheet) -> api::CostSheet {
    let line = |line: &SheetLine| api::RegionCost {
        region: fleet.regions[line.region.at()].name.to_string(),
        share_bps: line.share.get(),
        room_bps: line.room.get(),
        hourly: cost(&line.hourly, &[Term::DoubleRunning, Term::Migration]),
        carbon_mg: line.carbon,
        moving: cost(&line.moving, &[Term::Compute, Term::Dns, Term::Carbon, Term::Latency]),
        rtt_ms: line.rtt.map(|rtt| rtt.0),
        barred: line.barred.clone(),
        decides: line.decides.map(|term| term.word().to_owned()),
    };
    api::CostSheet {
        class: fleet.class_name(sheet.class),
        group: group(fleet, sheet.group),
        demand_milli_rps: sheet.demand.0,
        hourly_micros: micros(sheet.lines.iter().map(|line| line.hourly.total().share(line.share)).sum()),
        regions: sheet.lines.iter().map(line).collect(),
        ruling: sheet.ruling.as_ref().map(|r| ruling(fleet, r)),
    }
}

fn cost(terms: &Terms, never: &[Term]) -> api::Cost {
    let one = |term: Term| api::CostTerm { term: term.word().to_owned(), micros: micros(terms[term]) };
    api::Cost {
        total_micros: micros(terms.total()),
        terms: Term::ALL.into_iter().filter(|t| !never.contains(t)).map(one).collect(),
    }
}

pub(crate) fn outcome(ruling: &Ruling) -> &'static str {
    match ruling.stay {
        None => "moves",
        Some(Stay::Best) => "best",
        Some(Stay::Evidence) => "evidence",
        Some(Stay::Regret(_)) => "regret",
        Some(Stay::ReturnBudget(_)) => "return-budget",
        Some(Stay::Residency(_)) => "residency",
        Some(Stay::Budget(_)) => "budget",
        Some(Stay::Stale(_)) => "stale",
        Some(Stay::Held(_)) => "held",
    }
}

pub(crate) fn is_refusal(ruling: &Ruling) -> bool {
    !matches!(ruling.stay, None | Some(Stay::Best))
}

pub(crate) fn ruling(fleet: &Fleet, ruling: &Ruling) -> api::RulingLine {
    api::RulingLine {
        outcome: outcome(ruling).to_owned(),
        sentence: tidegate_planner::why::ruling_sentence(ruling, fleet),
        goal: words::shares(fleet, &ruling.goal),
        evidence: ruling.evidence.map(|e| api::EvidenceLine {
            has_micros: micros(e.has),
            needs_micros: micros(e.needs),
            regret_micros: micros(e.regret),
            cost_micros: micros(e.cost),
            saving_micros: micros(e.saving),
            horizon_ms: e.horizon.0,
        }),
    }
}

/// Reports the cost since tracking began, with the best cost in hindsight and the guaranteed bound.
///
/// # Errors
/// Fails if cost evaluation is not configured.
pub(crate) fn report(model: &Model) -> Result<api::CostReport, Box<ApiError>> {
    let fleet = &model.fleet;
    let line = |Account { class, group: of, totals, .. }: &Account| api::AccountLine {
        class: fleet.class_name(*class),
        group: group(fleet, *of),
        booked_ms: totals.booked.0,
        paid_micros: micros(totals.paid),
        moving_micros: micros(totals.moving),
        moves: totals.moves,
        best_micros: micros(totals.best),
        bound_micros: micros(totals.bound()),
        allowance_micros: micros(totals.allowance),
        forgone_micros: micros(totals.forgone),
        carbon_mg: totals.carbon,
    };
    let accounts = model.economy.books.accounts.iter().map(line).collect();
    Ok(api::CostReport {
        api_version: api::VERSION.to_owned(),
        accounting: accounting(fleet)?,
        accounts,
        month: month(model),
    })
}

pub(crate) fn month(model: &Model) -> Vec<api::SpentLine> {
    let fleet = &model.fleet;
    let all = fleet.services.iter().zip(&model.economy.books.spent).enumerate();
    let weighed = all.filter(|(_, (service, _))| service.classes.iter().any(|class| fleet.is_weighed(*class)));
    let lines = weighed.map(|(at, (service, spent))| {
        let budget = fleet.economics.as_ref().and_then(|economics| economics.budget(at.into()));
        let ((moves, total), sum) = (budget.map_or((None, None), |b| (b.moves, b.total)), spent.running + spent.moves);
        api::SpentLine {
            service: service.name.to_string(),
            total_micros: micros(sum),
            total_budget_micros: total.map(micros),
            moves_micros: micros(spent.moves),
            moves_budget_micros: moves.map(micros),
            passed: total.is_some_and(|most| sum > most) || moves.is_some_and(|most| spent.moves > most),
        }
    });
    lines.collect()
}
