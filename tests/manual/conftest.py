"""The guides are followed with the built wheel."""

from tests.distribution.conftest import environment, wheel, without_sample  # noqa: F401
