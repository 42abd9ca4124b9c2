"""How fast: ringleader and its peers, side by side in one run.

    python -m bench          run the headlines, or chosen cases (bench/README.md)
    python -m bench.page     write the published pages from the newest run

Each `bench_*.py` in lookups/, consensus/ and cluster/ is a pytest-benchmark suite for one
capability, and support/ has what they share. Each module beside this file is a command, such as
`python -m bench.stalls`.
"""
