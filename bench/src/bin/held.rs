//! An alias of `baton-bench held`.

use baton_bench::main;
