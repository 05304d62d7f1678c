"""The parts of .ci/benchmark."""
