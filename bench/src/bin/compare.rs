//! An alias of `baton-bench compare`.

use baton_bench::main;
