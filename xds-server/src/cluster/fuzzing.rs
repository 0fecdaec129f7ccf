//! Entry points for fuzzers and corpus tests. Only built with the `fuzzing` feature.

use crate::cluster::table::PeerTable;
use prost::Message;
use tidegate_controller::{Input, Now};
use tidegate_domain::{Mono, Wall};
use tidegate_proto::v1::{ServerRow, UpdatesReply};

/// Processes `data` as another server's response and returns whether it was accepted. Checks that accepted data has no
/// future timestamps and can be rendered.
pub fn news(data: &[u8]) -> bool {
    let Ok(response) = UpdatesReply::decode(data) else { return false };
    let name = response.name.clone();
    let now = Now { mono: Mono(60_000_000_000), wall: Wall(1_700_000_000_000) };
    let mut others = PeerTable::default();
    others.update_members(vec![(1, ServerRow { name: name.clone(), ..ServerRow::default() })], now.mono);
    let Ok(update) = others.apply_response(&name, response, 7, now, now) else { return false };
    for input in &update.inputs {
        assert!(!matches!(input, Input::RemoteLoad { at, .. } if *at > now.mono), "{input:?}");
    }
    assert!(others.nodes(now.mono).iter().all(|(server, node)| *server == name && node.connected));
    assert_eq!(others.lines(now.mono).len(), 1);
    true
}
