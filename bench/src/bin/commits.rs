//! An alias of `baton-bench commits`.

use baton_bench::main;
