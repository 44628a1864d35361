//! An alias of `baton-bench kafka`.

use baton_bench::main;
