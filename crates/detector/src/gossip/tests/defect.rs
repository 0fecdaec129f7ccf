//! Reproduces a bug in foca 2.0.0. When this test fails, foca has been fixed: remove the workaround in
//! `Node::suspicion_ends` and this test.

use super::world::prober_id;
use crate::gossip::identity::{Id, WireCodec};
use foca::{AccumulatingRuntime, Config, Foca, Member, Message, State, Timer};
use rand::SeedableRng;
use rand::rngs::StdRng;

#[test]
fn foca_still_tells_a_refuted_suspect_that_it_is_down() {
    let id = |i: usize| prober_id(i, 1);
    let mut config = Config::simple();
    config.notify_down_members = true;
    let mut foca = Foca::new(id(0), config, StdRng::seed_from_u64(1), WireCodec);
    let mut runtime = AccumulatingRuntime::new();
    // foca's timer token for the first suspicion is 0.
    let timer = Timer::ChangeSuspectToDown { member_id: id(1), incarnation: 0, token: 0 };
    let suspect = Member::new(id(1), 0, State::Suspect);
    let refuted = Member::new(id(1), 1, State::Alive);
    foca.apply_many([suspect, refuted].into_iter(), true, &mut runtime).unwrap();
    while runtime.to_send().is_some() {}
    foca.handle_timer(timer, &mut runtime).unwrap();
    assert_eq!(foca.num_members(), 1, "the refutation is accepted");
    let (to, data) = runtime.to_send().expect("fixed upstream: no TurnUndead for a refuted suspicion any more");
    assert_eq!(to, id(1));
    let header = foca::Codec::<Id>::decode_header(&mut WireCodec, &data[..]).unwrap();
    assert_eq!(header.message, Message::TurnUndead);
}
