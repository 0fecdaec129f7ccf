//! `incidents`: the list of incidents, and the timeline of one.

use crate::args::Output;
use crate::args::incidents::IncidentArgs;
use crate::client::{Client, path_segment};
use crate::failure::Failure;
use crate::ui::{Paragraph, age, out, print_page, print_paragraphs, show, table, when};
use tidegate_api::incidents::{IncidentDetail, IncidentLine, Incidents};

pub(crate) async fn incidents(client: &Client, out: Output, args: &IncidentArgs) -> Result<u8, Failure> {
    let id = match args.id.as_deref() {
        None => {
            let found: Incidents = client.get(&format!("/v1/incidents?limit={}", args.limit)).await?;
            return show(out, &found, print_list);
        }
        Some("last") => last_id(client).await?,
        Some(id) => id.to_owned(),
    };
    let detail: IncidentDetail = client.get(&format!("/v1/incidents/{}", path_segment(&id))).await?;
    if args.markdown {
        return show(out, &detail, |detail| print_page(&detail.markdown));
    }
    show(out, &detail, print_detail)
}

async fn last_id(client: &Client) -> Result<String, Failure> {
    // Open incidents are listed first, so the one that began last may follow many others.
    let found: Incidents = client.get("/v1/incidents?limit=1000").await?;
    let last = found.incidents.into_iter().max_by_key(|incident| incident.started_ms);
    last.map(|incident| incident.id).ok_or_else(|| Failure::new("no incident is on record".to_owned(), ""))
}

fn duration(incident: &IncidentLine) -> String {
    incident.duration_ms().map_or_else(|| "open".to_owned(), age)
}

fn print_list(found: &Incidents) {
    if found.incidents.is_empty() {
        return out!("no incident is on record");
    }
    let rows = found.incidents.iter().map(|incident| {
        let IncidentLine { id, title, impact, .. } = incident;
        vec![id.clone(), when(incident.started_ms), duration(incident), title.clone(), impact.summary.clone()]
    });
    out!("{}", table(&["ID", "STARTED", "DURATION", "INCIDENT", "IMPACT"], rows));
    if found.omitted > 0 {
        out!("{} more; raise --limit to list them", found.omitted);
    }
}

fn print_detail(detail: &IncidentDetail) {
    let incident = &detail.incident;
    let recovered = match incident.ended_ms {
        Some(ended_ms) => format!("{}, after {}", when(ended_ms), duration(incident)),
        None => format!("not yet; last recorded at {}", when(incident.updated_ms)),
    };
    let facts = [
        ("incident", format!("{}: {}", incident.id, incident.title)),
        ("cause", incident.cause.clone()),
        ("impact", incident.impact.summary.clone()),
        ("started", when(incident.started_ms)),
        ("recovered", recovered),
    ];
    print_paragraphs(facts.map(|(label, text)| Paragraph { label: label.to_owned(), text }));
    let entries = detail.timeline.iter();
    let rows = entries.map(|entry| vec![when(entry.at_ms), entry.kind.as_str().to_owned(), entry.text.clone()]);
    out!("\n{}", table(&["TIME", "KIND", "EVENT"], rows));
    if detail.omitted > 0 {
        out!("similar events that are not shown: {}", detail.omitted);
    }
}
