//! An alias of `baton-bench core`.

use baton_bench::main;
