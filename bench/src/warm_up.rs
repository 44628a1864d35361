//! Decides when a server has warmed up. The JVM needs minutes of load on a small machine.

/// A rate has stopped rising after this many rounds without a new best. The JVM has plateaus.
const FLAT_ROUNDS: usize = 15;
/// A new best exceeds the previous one by this factor.
const RISE: f64 = 1.03;

#[derive(Default)]
pub struct WarmUp {
    best: f64,
    flat_rounds: usize,
}

impl WarmUp {
    pub fn note_rate(&mut self, rate: f64) {
        eprintln!("warming up: {rate:.0}");
        if rate > RISE * self.best {
            *self = WarmUp { best: rate, flat_rounds: 0 };
        } else {
            self.flat_rounds += 1;
        }
    }

    pub fn is_done(&self) -> bool {
        self.flat_rounds >= FLAT_ROUNDS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_rise_or_a_dip_does_not_end_the_warm_up() {
        let mut warm_up = WarmUp::default();
        let rates = (100..120).chain([50, 200]).chain([201; 2 * FLAT_ROUNDS]);
        let rounds = rates.take_while(|rate| {
            warm_up.note_rate(f64::from(*rate));
            !warm_up.is_done()
        });
        assert_eq!(rounds.count() + 1, 22 + FLAT_ROUNDS);
    }
}
