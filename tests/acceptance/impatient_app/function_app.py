"""The sample app, changed so that the functions that send outbox messages never retry a send.

Even a short outage then fails the invocation, so a test can exercise the trigger's retry policy without a long wait.
"""

import os
from importlib.util import module_from_spec, spec_from_file_location

from shared.relay.relay import OutboxRelay

OutboxRelay.relay.__kwdefaults__["retry_budget"] = 0.0

specification = spec_from_file_location("whole_app", os.environ["WHOLE_APP"])
whole_app = module_from_spec(specification)
specification.loader.exec_module(whole_app)
app = whole_app.app
