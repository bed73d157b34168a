"""The judge of durability. tests/suites/durability.sh starts it, and tests/README.md describes it."""
