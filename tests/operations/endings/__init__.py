import pytest

pytest.register_assert_rewrite(f"{__name__}.incident", f"{__name__}.operators")
