//! The program of the benchmarks.

use baton_bench::main;
