"""The benchmark harness that bench.py and turns.py share. See ../README.md."""
