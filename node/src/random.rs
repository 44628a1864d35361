//! Random numbers.

/// 128 random bits, never 0.
pub fn random_id() -> u128 {
    let mut b = [0; 16];
    getrandom::fill(&mut b).expect("the operating system provides random numbers");
    u128::from_be_bytes(b).max(1)
}
