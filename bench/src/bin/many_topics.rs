//! An alias of `baton-bench many_topics`.

use baton_bench::main;
