//! Burst loss on single links and whole hosts, by the Gilbert-Elliott model (Gilbert 1960, Elliott 1963).

use crate::scenario::Bursts;
use crate::units::{Nanos, Share};
use rand::RngExt;
use rand::rngs::StdRng;

/// The current good or bad period and its end.
#[derive(Debug, Clone, Copy, Default)]
struct Period {
    bad: bool,
    until: Nanos,
    /// Whether anything was dropped in this burst.
    dropped: bool,
}

/// Burst parameters for links or for hosts.
#[derive(Debug, Clone, Copy)]
struct BurstModel {
    /// The long-run fraction of time in the bad state, derived from the mean loss.
    bad_fraction: f64,
    /// Mean burst length in nanoseconds.
    lasts: f64,
    loss: Share,
}

/// Burst state for each direction of each link, and for each host. Hosts are numbered like link ends.
#[derive(Debug)]
pub(crate) struct BurstLoss {
    link: BurstModel,
    host: BurstModel,
    links: Vec<Option<Period>>,
    hosts: Vec<Option<Period>>,
    /// Link bursts that dropped something.
    pub(crate) link_bursts: u64,
    /// Host bursts that dropped something.
    pub(crate) host_bursts: u64,
}

impl BurstLoss {
    /// Models links from `senders` hosts to `ends` hosts, which include the senders.
    pub(crate) fn new(bursts: Bursts, senders: usize, ends: usize) -> Self {
        // The pass rates of a link and its two hosts must multiply to one minus the mean loss.
        let pass_rate = 1.0 - bursts.mean.fraction();
        let (lasts, loss, host_share) = (bursts.lasts.0 as f64, bursts.loss, bursts.hosts.fraction());
        let model =
            |share: f64| BurstModel { bad_fraction: (1.0 - pass_rate.powf(share)) / loss.fraction(), lasts, loss };
        Self {
            link: model(1.0 - host_share),
            host: model(host_share / 2.0),
            links: vec![None; senders * ends],
            hosts: vec![None; ends],
            link_bursts: 0,
            host_bursts: 0,
        }
    }

    /// Whether a burst drops a packet sent now.
    pub(crate) fn drops(&mut self, from: usize, to: usize, now: Nanos, rng: &mut StdRng) -> bool {
        let link = from * self.hosts.len() + to;
        if self.link.drops(&mut self.links[link], now, rng, &mut self.link_bursts) {
            return true;
        }
        [from, to].into_iter().any(|host| self.host.drops(&mut self.hosts[host], now, rng, &mut self.host_bursts))
    }
}

impl BurstModel {
    fn drops(&self, period: &mut Option<Period>, now: Nanos, rng: &mut StdRng, count: &mut u64) -> bool {
        let &Self { bad_fraction, lasts, loss } = self;
        if bad_fraction <= 0.0 {
            return false;
        }
        // Start in the stationary distribution. This initial period ends at once and flips the state.
        let period =
            period.get_or_insert_with(|| Period { bad: rng.random::<f64>() >= bad_fraction, ..Period::default() });
        while period.until <= now {
            let bad = !period.bad;
            let mean = if bad { lasts } else { lasts * (1.0 - bad_fraction) / bad_fraction };
            *period = Period { bad, until: period.until.max(1) + exponential(rng, mean), dropped: false };
        }
        let lost = period.bad && loss.hits(rng);
        *count += u64::from(lost && !period.dropped);
        period.dropped |= lost;
        lost
    }
}

/// Draws from an exponential distribution with this mean, in nanoseconds. Returns at least 1.
pub(crate) fn exponential(rng: &mut StdRng, mean: f64) -> Nanos {
    let u: f64 = rng.random_range(f64::EPSILON..1.0);
    (-u.ln() * mean).max(1.0) as Nanos
}

impl Share {
    /// From 0 to 1.
    fn fraction(self) -> f64 {
        f64::from(self.0) / f64::from(Self::ALL)
    }
    /// Returns true with this probability.
    pub(crate) fn hits(self, rng: &mut StdRng) -> bool {
        self.0 > 0 && rng.random_range(0..Self::ALL) < self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::units::{Length, MILLI, SECOND};
    use rand::SeedableRng;

    /// Samples two links of one host every 20 ms for three hours. Returns one link's loss rate, and how much more often
    /// both lose together than if independent.
    fn sample(hosts: u32, mean: u32) -> (f64, f64, BurstLoss) {
        let lasts = Length(150 * MILLI);
        let bursts = Bursts { mean: Share(mean), lasts, loss: Share(600_000), hosts: Share(hosts) };
        let (mut burst_loss, mut rng) = (BurstLoss::new(bursts, 3, 3), StdRng::seed_from_u64(1));
        let (mut one, mut other, mut both, all) = (0.0, 0.0, 0.0, 540_000);
        for tick in 0..all {
            let now = tick * SECOND / 50;
            let lost = [1, 2].map(|to| f64::from(burst_loss.drops(0, to, now, &mut rng)));
            (one, other, both) = (one + lost[0], other + lost[1], both + lost[0] * lost[1]);
        }
        let all = all as f64;
        (one / all, both * all / (one * other), burst_loss)
    }

    #[test]
    fn mean_loss_is_met_for_any_host_share() {
        for mean in [50_000, 100_000] {
            for hosts in [0, 500_000, 1_000_000] {
                let (loss, _, _) = sample(hosts, mean);
                let wanted = f64::from(mean) / 1e6;
                assert!((loss / wanted - 1.0).abs() < 0.08, "{hosts}: {loss} instead of {wanted}");
            }
        }
    }

    #[test]
    fn host_burst_hits_all_its_links() {
        let (_, alone, link_model) = sample(0, 50_000);
        assert!((0.8..1.2).contains(&alone), "links are independent: {alone}");
        assert!(link_model.host_bursts == 0 && link_model.link_bursts > 0);
        let (_, together, host_model) = sample(1_000_000, 50_000);
        assert!(together > 5.0, "{together}");
        assert!(host_model.link_bursts == 0 && host_model.host_bursts > 0);
    }

    #[test]
    fn burst_counts_once_and_only_if_it_dropped_something() {
        let bursts = Bursts { mean: Share(500_000), lasts: Length(SECOND), loss: Share(990_000), hosts: Share(0) };
        let (mut burst_loss, mut rng) = (BurstLoss::new(bursts, 2, 2), StdRng::seed_from_u64(1));
        // Sampled once an hour: thousands of bursts pass in between, and about half of the samples hit one.
        let lost = (1..=100).filter(|hour| burst_loss.drops(0, 1, hour * 3_600 * SECOND, &mut rng)).count() as u64;
        assert!((30..70).contains(&lost) && burst_loss.link_bursts == lost, "{lost}: {}", burst_loss.link_bursts);
        let moment = 101 * 3_600 * SECOND;
        let more = (0..1_000).filter(|_| burst_loss.drops(0, 1, moment, &mut rng)).count();
        assert!(more == 0 || burst_loss.link_bursts == lost + 1, "one instant is one burst: {more}");
    }
}
