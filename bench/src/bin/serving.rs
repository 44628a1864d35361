//! An alias of `baton-bench serving`.

use baton_bench::main;
