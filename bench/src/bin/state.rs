//! An alias of `baton-bench state`.

use baton_bench::main;
