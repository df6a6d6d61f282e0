"""The hand-written apps that `bench.start` measures, and the processes that load an app."""
