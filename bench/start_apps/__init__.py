"""The apps that `bench.start` measures, and the process that loads them."""
