"""How a stand-in tells its supervisor why it could not start."""

PORT_TAKEN = 75
"""Another socket has the port that it was given. The number is EX_TEMPFAIL of sysexits.h."""
